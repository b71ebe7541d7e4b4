/**
 * A fake Docker engine that a test scripts, with real HTTP on a real unix socket. It answers unknown calls
 * with 501, and close() then throws, so that a test cannot pass by accident.
 *
 * It answers /_ping, /info, /version and /events, and has the plugin's image. It refuses API versions outside
 * of the range in `version`. emit() sends events. Like dockerd, it keeps the newest 256 events for `since`.
 * raw() sends any bytes, to test incomplete chunks.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { mkdtemp, rm } from 'node:fs/promises';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { OwnContainerSpec } from '../../src/docker/own-container-options.js';
import type { PackedImage } from '../../src/docker/own-image.js';

/**
 * The image of the plugin's own containers. Its archive does not exist, but no test has to load it, because
 * each fake engine already has the image.
 */
export const packedImage: PackedImage = {
  reference: 'openebs/data-plane:1',
  layer: 'aa',
  entrypoint: ['/role'],
  archive: '/does/not/exist',
};

/** A container of the plugin. */
export const roleSpec: OwnContainerSpec = {
  name: 'role',
  command: ['role'],
  labels: {},
  binds: [],
  capabilities: [],
  devices: [],
  deviceRules: [],
  securityOptions: [],
  stopTimeoutSeconds: 1,
};

export interface FakeEvent {
  Type: string;
  Action: string;
  Actor: { ID: string; Attributes: Record<string, string> };
  scope?: string;
  /**
   * A string, because the number is too large for JavaScript. eventLine() writes it into the JSON as a
   * number.
   */
  timeNano: string;
}

export type Handler = (request: IncomingMessage, response: ServerResponse, url: URL) => void;

export interface FakeEngine {
  readonly socketPath: string;
  /** Parameters of all calls to /events, oldest first. */
  readonly eventCalls: readonly { since: string | null }[];
  /** Calls without a handler. */
  readonly unknown: readonly string[];
  /** `hang`: sends no headers. `refuse`: answers with 500. */
  events: 'ok' | 'hang' | 'refuse';
  info: Record<string, unknown>;
  version: Record<string, unknown>;
  /** Number of open event streams. */
  readonly streams: number;
  handle(method: string, path: string, handler: Handler): void;
  emit(...events: FakeEvent[]): void;
  /**
   * Sends bytes on all streams and does not keep them for `since`. Returns false if a socket's buffer is
   * full.
   */
  raw(bytes: string | Buffer): boolean;
  /** Waits until no socket's buffer is full. */
  drained(): Promise<void>;
  /** Deletes the events that are kept for `since`, like a restart of the engine. */
  forget(): void;
  /** Closes all streams in the middle of the body, like an engine that dies. */
  cut(): void;
  /** Stops listening and closes all connections. listen() starts it again. */
  stop(): Promise<void>;
  listen(): Promise<void>;
  /** @throws Error if a call had no handler */
  close(): Promise<void>;
}

export function eventLine(event: FakeEvent): string {
  const { timeNano, ...rest } = event;
  return `${JSON.stringify({ scope: 'local', ...rest }).slice(0, -1)},"time":${timeNano.slice(0, -9)},"timeNano":${timeNano}}\n`;
}

/** Creates a container event with the current time. Each event has a unique time. */
export function containerEvent(
  action: string,
  id = 'c1',
  attributes: Record<string, string> = {},
): FakeEvent {
  return {
    Type: 'container',
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    timeNano: uniqueNano(),
  };
}

let lastNano = 0n;
export function uniqueNano(): string {
  const now = BigInt(Date.now()) * 1_000_000n;
  lastNano = now > lastNano ? now : lastNano + 1n;
  return String(lastNano);
}

const remembered = 256;

export async function startFakeEngine(): Promise<FakeEngine> {
  const directory = await mkdtemp(join(tmpdir(), 'fake-engine-'));
  const engine = new ScriptedEngine(directory);
  await engine.listen();
  return engine;
}

class ScriptedEngine implements FakeEngine {
  readonly socketPath: string;
  readonly eventCalls: { since: string | null }[] = [];
  readonly unknown: string[] = [];
  events: FakeEngine['events'] = 'ok';
  info: Record<string, unknown> = { ID: 'fake', Name: 'fake', ServerVersion: '20.10.24' };
  version: Record<string, unknown> = { Version: '20.10.24', ApiVersion: '1.41', MinAPIVersion: '1.12' };
  readonly #directory: string;
  readonly #handlers = new Map<string, Handler>();
  readonly #streams = new Set<ServerResponse>();
  readonly #sockets = new Set<Socket>();
  #ring: { nano: bigint; line: string }[] = [];
  #server: Server | null = null;

  constructor(directory: string) {
    this.#directory = directory;
    this.socketPath = join(directory, 'docker.sock');
    this.handle('GET', '/_ping', (_request, response) => response.end('OK'));
    this.handle('GET', '/info', (_request, response) => response.end(JSON.stringify(this.info)));
    this.handle('GET', '/version', (_request, response) => response.end(JSON.stringify(this.version)));
    const { reference, layer, entrypoint } = packedImage;
    const image = { Id: 'ours', RootFS: { Layers: [`sha256:${layer}`] }, Config: { Entrypoint: entrypoint } };
    for (const name of [reference, image.Id])
      this.handle('GET', `/images/${name}/json`, (_request, response) => response.end(JSON.stringify(image)));
    this.handle('GET', '/events', (_request, response, url) => {
      this.#follow(response, url);
    });
  }

  get streams(): number {
    return this.#streams.size;
  }

  handle(method: string, path: string, handler: Handler): void {
    this.#handlers.set(`${method} ${path}`, handler);
  }

  emit(...events: FakeEvent[]): void {
    for (const event of events) {
      const line = eventLine(event);
      this.#ring.push({ nano: BigInt(event.timeNano), line });
      this.#ring = this.#ring.slice(-remembered);
      this.raw(line);
    }
  }

  raw(bytes: string | Buffer): boolean {
    return [...this.#streams].map((stream) => stream.write(bytes)).every((room) => room);
  }

  async drained(): Promise<void> {
    await Promise.all(
      [...this.#streams].filter((stream) => stream.writableNeedDrain).map((stream) => once(stream, 'drain')),
    );
  }

  forget(): void {
    this.#ring = [];
  }

  cut(): void {
    for (const stream of this.#streams) stream.socket?.destroy();
    this.#streams.clear();
  }

  async stop(): Promise<void> {
    const server = this.#server;
    this.#server = null;
    this.#streams.clear();
    for (const socket of this.#sockets) socket.destroy();
    if (server === null) return;
    await new Promise((resolve) => server.close(resolve));
  }

  async listen(): Promise<void> {
    const server = createServer((request, response) => {
      const url = new URL(request.url ?? '/', 'http://docker');
      const [, version = null, path = ''] = /^(?:\/v1\.(\d+))?(\/.*)$/.exec(url.pathname) ?? [];
      if (version !== null && this.#refusesVersion(Number(version), response)) return;
      const call = `${request.method ?? ''} ${path}`;
      const handler = this.#handlers.get(call);
      if (handler) {
        handler(request, response, url);
        return;
      }
      this.unknown.push(call);
      response.writeHead(501).end(JSON.stringify({ message: `the fake engine has no handler for ${call}` }));
    });
    server.on('connection', (socket) => {
      this.#sockets.add(socket);
      socket.on('close', () => this.#sockets.delete(socket));
    });
    this.#server = server;
    server.listen(this.socketPath);
    await once(server, 'listening');
  }

  async close(): Promise<void> {
    await this.stop();
    await rm(this.#directory, { recursive: true, force: true });
    if (this.unknown.length > 0)
      throw new Error(`the fake engine has no handler for these calls: ${this.unknown.join(', ')}`);
  }

  #refusesVersion(version: number, response: ServerResponse): boolean {
    const [oldest = 0, newest = 0] = [this.version['MinAPIVersion'], this.version['ApiVersion']].map((text) =>
      Number(String(text).slice('1.'.length)),
    );
    if (version >= oldest && version <= newest) return false;
    const problem = version < oldest ? 'old' : 'new';
    const message = `client version 1.${String(version)} is too ${problem}`;
    response.writeHead(400, { 'content-type': 'application/json' }).end(JSON.stringify({ message }));
    return true;
  }

  #follow(response: ServerResponse, url: URL): void {
    const since = url.searchParams.get('since');
    this.eventCalls.push({ since });
    if (this.events === 'hang') return;
    if (this.events === 'refuse') {
      response.writeHead(500).end('{"message":"no events today"}');
      return;
    }
    response.writeHead(200, { 'content-type': 'application/json' });
    response.flushHeaders();
    if (since !== null) {
      for (const { nano, line } of this.#ring) if (nano >= toNano(since)) response.write(line);
    }
    if (url.searchParams.has('until')) {
      response.end();
      return;
    }
    this.#streams.add(response);
    response.on('close', () => this.#streams.delete(response));
  }
}

function toNano(since: string): bigint {
  const [seconds = '0', fraction = ''] = since.split('.');
  return BigInt(seconds) * 1_000_000_000n + BigInt(fraction.padEnd(9, '0'));
}

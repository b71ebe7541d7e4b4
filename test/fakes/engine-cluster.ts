/**
 * Hosts whose fake engines have containers, networks, volumes and images, with real HTTP on real sockets.
 * They answer what the Docker API of the cluster asks them, and create what it sends.
 */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';
import { ApiProxy, type ApiProxyDeps, ANSWER_TIMEOUT_MS } from '../../src/cluster/docker-api/api-proxy.js';
import { filtersIn } from '../../src/cluster/docker-api/filters.js';
import { Lookup, type LookupDeps } from '../../src/cluster/docker-api/lookup.js';
import { type IsEmpty, ProjectLocator } from '../../src/cluster/docker-api/projects.js';
import type { EngineHost, EngineHosts } from '../../src/cluster/engines/engines.js';
import type { Ctx } from '../../src/context.js';
import type { ListedContainer } from '../../src/docker/containers.js';
import { asObject, asText, type JsonObject, parseJson } from '../../src/lib/json.js';
import { sleep } from '../../src/lib/sleep.js';
import { createLog } from '../../src/log.js';
import type { State } from '../../src/cluster/state/state.js';
import { writeTar } from '../../src/docker/tar.js';
import { createMemoryState } from './memory-state.js';
import { stub } from '../support/stub.js';

interface FakeObject {
  readonly Id: string;
  readonly Name: string;
  readonly Labels?: Readonly<Record<string, string>>;
  readonly [field: string]: unknown;
}

type Collection = 'containers' | 'exec' | 'images' | 'networks' | 'volumes';

export interface FakeHost extends EngineHost {
  readonly objects: Record<Collection, FakeObject[]>;
  /** `POST /containers/create` and its body, oldest first. */
  readonly calls: string[];
  /**
   * `busy`: answers late. `slow`: accepts connections, and never answers. `unavailable`: has no heartbeat
   * either.
   */
  state: 'available' | 'busy' | 'slow' | 'unavailable';
  /** Its engine answers requests whose path contains this with status 500. */
  failsAt?: string;
  /** What it had when it was last seen. */
  lastSeen: Partial<ListedContainer>[];
  lastVolumes: { name: string; project?: string }[];
  /** Path -> the content of a file; null: a directory. */
  readonly files: Record<string, string | null>;
  /** The one event that it remembers. `time` is in seconds. */
  event: { readonly time: number; readonly [field: string]: unknown } | null;
  apiVersion: string;
}

/** The fake hosts, and the parts of the cluster's Docker API that reach them. */
export interface EngineCluster {
  readonly ctx: Ctx;
  readonly hosts: FakeHost[];
  readonly engines: ApiProxyDeps['engines'];
  readonly unavailableMs: (node: string) => number;
  readonly inventory: LookupDeps['inventory'];
  readonly proxy: ApiProxy;
  readonly lookup: Lookup;
  readonly nodes: () => string[];
  readonly state: State;
  readonly isEmpty: IsEmpty;
  readonly projects: ProjectLocator;
  readonly socketPath: string;
  readonly close: () => void;
}

/** Longer than a list waits for a host. */
const LATE_MS = ANSWER_TIMEOUT_MS + 200;
const BUSY_MS = 2 * LATE_MS;

export async function startEngineCluster(...names: string[]): Promise<EngineCluster> {
  const directory = mkdtempSync(join(tmpdir(), 'cluster-'));
  const stopping = new AbortController();
  const ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  const hosts = names.map((name, index): FakeHost => ({
    node: `node-${name}`,
    name,
    // The cast: the code only asks whether a host has a peer.
    peer: index === 0 ? null : ({} as never),
    objects: { containers: [], exec: [], images: [], networks: [], volumes: [] },
    calls: [],
    state: 'available',
    lastSeen: [],
    lastVolumes: [],
    files: {},
    event: null,
    apiVersion: '1.43',
  }));
  const servers = await Promise.all(hosts.map((host) => serve(host, join(directory, host.name))));
  const fakeOf = (node: string) => hosts.find((host) => host.node === node)!;
  const engines = {
    hosts: (): EngineHosts => [hosts[0]!, ...hosts.slice(1)],
    async open(_ctx: unknown, { name }: EngineHost) {
      const socket = connect(join(directory, name));
      await once(socket, 'connect');
      return socket;
    },
  };
  const unavailableMs = (node: string) => (fakeOf(node).state === 'unavailable' ? 1 : 0);
  const proxy = new ApiProxy({ engines, unavailableMs, busyMs: BUSY_MS });
  const inventory = {
    read: (_ctx: unknown, node: string) =>
      Promise.resolve({
        containers: fakeOf(node).lastSeen as ListedContainer[],
        localVolumes: fakeOf(node).lastVolumes,
        isCurrent: () => false,
      }),
  };
  const lookup = new Lookup({ proxy, inventory: stub(inventory) });
  const isEmpty = (path: string) => {
    const files = Object.keys(hosts[0]!.files);
    if (!files.includes(path)) return Promise.reject(new Error(`${path} is missing`));
    return Promise.resolve(!files.some((file) => dirname(file) === path));
  };
  return {
    ctx,
    hosts,
    engines,
    unavailableMs,
    inventory: stub(inventory),
    proxy,
    lookup,
    nodes: () => hosts.map(({ node }) => node),
    state: createMemoryState(),
    isEmpty,
    projects: new ProjectLocator(proxy, lookup, isEmpty),
    socketPath: join(directory, 'docker.sock'),
    close() {
      stopping.abort();
      for (const server of servers) server.close().closeAllConnections();
      rmSync(directory, { recursive: true });
    },
  };
}

async function serve(host: FakeHost, path: string): Promise<Server> {
  const server = createServer((request, response) => {
    void text(request).then(async (body) => {
      if (host.state === 'slow' || host.state === 'unavailable') return;
      if (host.state === 'busy') await sleep(LATE_MS);
      const url = new URL(request.url ?? '', 'http://engine');
      const isBroken = host.failsAt !== undefined && url.pathname.includes(host.failsAt);
      const [status, answer] = isBroken
        ? [500, { message: 'broken' }]
        : answerOf(host, request.method ?? '', url, body);
      response.writeHead(status).end(Buffer.isBuffer(answer) ? answer : `${JSON.stringify(answer)}\n`);
    });
  }).listen(path);
  await once(server, 'listening');
  return server;
}

type Answer = readonly [status: number, answer: unknown];

function answerOf(host: FakeHost, method: string, url: URL, body: string): Answer {
  const [, first = '', second = ''] = /^(?:\/v[\d.]+)?\/(\w+)(?:\/([^/]+))?/.exec(url.pathname) ?? [];
  const isRecent = host.event && host.event.time >= Number(url.searchParams.get('since'));
  const fixed = {
    events: isRecent ? { ...host.event, timeNano: host.event!.time * 1e9 } : { from: host.name },
    info: { SystemTime: new Date().toISOString() },
    version: { ApiVersion: host.apiVersion, MinAPIVersion: '1.24', Arch: 'amd64' },
  }[first];
  if (fixed) return [200, fixed];
  const collection = first as Collection;
  const name = decodeURIComponent(second);
  if (method === 'GET') return read(host, collection, name, url);
  if (method === 'POST') return post(host, { collection, name }, url, body);
  host.objects[collection] = host.objects[collection].filter((one) => !matches(name, one));
  return [204, null];
}

const matches = (name: string, { Id, Name }: FakeObject) => Id.startsWith(name) || Name === name;

function read(host: FakeHost, collection: Collection, name: string, url: URL): Answer {
  const objects = host.objects[collection];
  if (name === '' || name === 'json') return [200, list(collection, objects, url)];
  // The archive of an image is the image itself.
  if (name === 'get') return [200, objects.find((image) => image.Name === url.searchParams.get('names'))];
  const found = objects.find((one) => matches(name, one));
  if (!found) return [404, { message: 'no such object' }];
  if (url.pathname.endsWith('/archive'))
    return [200, writeTar([{ name: 'mounted', content: host.files[bindsOf(found)[0]!] ?? '' }])];
  const Config = { Hostname: found['Hostname'], Labels: found.Labels };
  return [200, collection === 'containers' ? { Config, ...found, Name: `/${found.Name}` } : found];
}

interface Target {
  readonly collection: Collection;
  readonly name: string;
}

function post(host: FakeHost, { collection, name }: Target, url: URL, body: string): Answer {
  const objects = host.objects[collection];
  const problem = bindsOf(asObject(parseJson(body)))
    .map((source) => problemOfBind(host, source))
    .find((text) => text !== null);
  if (problem !== undefined) return [400, { message: `invalid mount config for type "bind": ${problem}` }];
  if (name === 'create' || name === 'load') return create(host, objects, url, body);
  host.calls.push(`${url.pathname}${url.search}`);
  if (name === 'prune')
    return [200, { Deleted: objects.splice(0).map(({ Name }) => Name), SpaceReclaimed: 1 }];
  const Name = url.searchParams.get('name');
  host.objects[collection] = objects.map((one) =>
    Name !== null && matches(name, one) ? { ...one, Name } : one,
  );
  return [204, null];
}

/** Those that must exist: the engine creates the directories of `Binds`. */
function bindsOf(spec: JsonObject): string[] {
  const { Mounts } = asObject(spec['HostConfig']);
  const mounts = Array.isArray(Mounts) ? Mounts.map(asObject) : [];
  return mounts.filter(({ Type }) => Type === 'bind').map(({ Source }) => asText(Source));
}

function problemOfBind({ files }: FakeHost, source: string): string | null {
  if (source in files) return null;
  const isInFile = typeof files[dirname(source)] === 'string';
  return isInFile ? `stat ${source}: not a directory` : `bind source path does not exist: ${source}`;
}

function create(host: FakeHost, objects: FakeObject[], url: URL, body: string): Answer {
  host.calls.push(`${url.pathname}${url.search} ${body}`);
  const Id = `${host.name}${String(host.calls.length)}`;
  const spec = asObject(parseJson(body));
  if (url.pathname.endsWith('/volumes/create')) {
    const Name = asText(spec['Name']);
    const Mountpoint = `/volumes/${Name}`;
    host.files[Mountpoint] = null;
    const volume = { ...spec, Name, Mountpoint, Options: spec['DriverOpts'] };
    // In Docker, a volume has only its name.
    objects.push({ Id: Name, ...volume });
    return [201, volume];
  }
  objects.push({ Id, Name: url.searchParams.get('name')?.replace(/^\//, '') ?? '', ...spec });
  return url.pathname.endsWith('/load') ? [200, {}] : [201, { Id }];
}

/** An object with the field `isUsed` is not dangling. A list has `Created` in whole seconds. */
function list(collection: Collection, objects: readonly FakeObject[], url: URL): unknown {
  const { ancestor, dangling, label = [], name } = filtersIn(url.searchParams);
  const wanted = label.map((pair) => pair.split('='));
  const found = objects
    .filter(({ Labels }) => wanted.every(([key = '', value]) => Labels?.[key] === value))
    .filter(({ ImageID }) => ancestor?.includes(asText(ImageID)) ?? true)
    .filter(({ isUsed }) => dangling?.includes(String(isUsed !== true)) ?? true)
    .filter(({ Name }) => name?.includes(Name) ?? true)
    .slice(0, Number(url.searchParams.get('limit') ?? Infinity));
  if (collection === 'volumes') return { Volumes: found };
  if (collection !== 'containers') return found;
  const secondOf = (time: unknown) => Math.floor(Date.parse(asText(time)) / 1000) || 0;
  return found.map((one) => ({ ...one, Names: [`/${one.Name}`], Created: secondOf(one['Created']) }));
}

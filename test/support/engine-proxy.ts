/**
 * A proxy between the plugin and the engine's socket. It forwards calls, or accepts them without ever
 * answering.
 */
import { closeSync, mkdirSync, openSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { LabHost } from './lab.js';

export interface EngineProxy {
  /** Path on the host, for the setting DOCKER_SOCKET. */
  readonly path: string;
  /** Starts to listen. Call it again after a reboot, which empties /run. */
  listen(): Promise<void>;
  /** Holds all new calls and breaks the open connections. */
  hold(): void;
  pass(): void;
  /** Number of calls that were held. */
  readonly held: number;
  close(): void;
}

const FOLDER = 'proxied';
const FILE = 'engine.sock';

export function createEngineProxy(host: LabHost): EngineProxy {
  const sockets = new Set<Socket>();
  let server: Server | undefined;
  let holding = false;
  let held = 0;

  // A socket's path can have at most 107 bytes and the paths of lab hosts are longer, so it is named through
  // a file descriptor.
  function withShortPath<T>(directory: string, file: string, use: (path: string) => T): T {
    const handle = openSync(directory, 'r');
    setTimeout(() => {
      closeSync(handle);
    }, 1000);
    return use(`/proc/self/fd/${String(handle)}/${file}`);
  }

  function track(socket: Socket): void {
    sockets.add(socket);
    socket.on('error', () => socket.destroy());
    socket.on('close', () => sockets.delete(socket));
  }

  function accept(client: Socket): void {
    track(client);
    if (holding) {
      held += 1;
      client.resume();
      return;
    }
    const engine = withShortPath(host.run, 'docker.sock', (path) => connect(path));
    track(engine);
    engine.on('close', () => client.destroy());
    client.on('close', () => engine.destroy());
    client.pipe(engine).pipe(client);
  }

  function closeConnections(): void {
    for (const socket of sockets) socket.destroy();
  }

  return {
    path: `/run/${FOLDER}/${FILE}`,
    get held() {
      return held;
    },
    async listen() {
      server?.close();
      closeConnections();
      const folder = join(host.run, FOLDER);
      mkdirSync(folder, { recursive: true });
      rmSync(join(folder, FILE), { force: true });
      const next = createServer({ allowHalfOpen: true }, accept);
      server = next;
      await new Promise<void>((resolve, reject) => {
        next.once('error', reject);
        withShortPath(folder, FILE, (path) => next.listen(path, resolve));
      });
    },
    hold() {
      holding = true;
      closeConnections();
    },
    pass() {
      holding = false;
      closeConnections();
    },
    close() {
      server?.close();
      closeConnections();
    },
  };
}

/** Unix sockets that carry any bytes, and not only HTTP. */
import { lstat, mkdir, rm } from 'node:fs/promises';
import { createServer, type Server, type Socket } from 'node:net';
import path from 'node:path';
import type { Ctx } from '../context.js';
import { retryUntilDone } from './retry.js';
import { sleep } from './sleep.js';
import { bind } from './unix-server.js';

/** Path of a socket -> serves a client of it, whose connection is paused. */
export type Sockets = ReadonlyMap<string, (client: Socket) => void>;

const PACE_MS = 2000;

/**
 * Serves these sockets until the signal aborts. Also replaces those that an earlier process left, or that
 * somebody deleted.
 * @param wanted may return other sockets each time
 */
export async function serveSockets(ctx: Ctx, wanted: () => Sockets): Promise<void> {
  const servers = new Map<string, Server>();
  while (!ctx.signal.aborted) {
    const updated = retryUntilDone(ctx, 'listen on the sockets for Docker', () => update(servers, wanted()));
    await updated.catch(() => undefined);
    await sleep(PACE_MS, ctx.signal);
  }
  for (const server of servers.values()) server.close();
}

async function update(servers: Map<string, Server>, wanted: Sockets): Promise<void> {
  for (const [file, server] of servers) {
    if (wanted.has(file) && (await lstat(file).catch(() => null))?.isSocket() === true) continue;
    server.close();
    servers.delete(file);
  }
  for (const [file, serve] of wanted) {
    if (servers.has(file)) continue;
    await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    // Docker makes a directory if a container that mounts the socket starts earlier.
    await rm(file, { force: true, recursive: true });
    const server = createServer({ allowHalfOpen: true, pauseOnConnect: true }, serve);
    await bind(server, file);
    // For example, because too many files are open.
    server.on('error', () => undefined);
    servers.set(file, server);
  }
}

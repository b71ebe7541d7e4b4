/**
 * Finds free ports on 127.0.0.1 for servers that start later or restart. They are below the range from which
 * the kernel takes ports for outgoing connections: a connection could take such a port before the server has
 * started, or while it is down. They are above the ports of VSMs, which a plugin on this machine may take.
 */
import { createServer, type Server } from 'node:net';

const FIRST = 14_400;
const RANGES = 40;
const RANGE = 200;

let ownRange: Promise<number> | undefined;
let taken = 0;

/**
 * Each call returns other ports, until the range is used up and starts again. Skips ports on which a process
 * listens.
 */
export async function freePorts(count: number): Promise<number[]> {
  const first = await (ownRange ??= claimRange());
  const found: number[] = [];
  for (let tries = 0; found.length < count; tries += 1) {
    if (tries === RANGE)
      throw new Error(
        `fewer than ${String(count)} free ports between ${String(first)} and ${String(first + RANGE - 1)} on 127.0.0.1`,
      );
    const port = first + (taken++ % RANGE);
    if (await isFree(port)) found.push(port);
  }
  return found;
}

export async function freePort(): Promise<number> {
  const [port] = await freePorts(1);
  return port!;
}

/**
 * Claims a range by listening on its first port until the process ends. Otherwise a test in another process
 * could take the port of a server that is down on purpose.
 * @returns the first port of the range
 */
async function claimRange(): Promise<number> {
  for (let tries = 0; tries < RANGES; tries += 1) {
    const first = FIRST + ((process.pid + tries) % RANGES) * RANGE;
    const claim = await listen(first);
    if (claim === null) continue;
    claim.unref();
    return first;
  }
  throw new Error(`other tests use all ${String(RANGES)} ranges of ports from ${String(FIRST)} on`);
}

async function isFree(port: number): Promise<boolean> {
  const server = await listen(port);
  await server?.[Symbol.asyncDispose]();
  return server !== null;
}

/** Resolves to null if the port is taken. */
function listen(port: number): Promise<Server | null> {
  return new Promise((settle) => {
    const server = createServer();
    server.once('error', () => {
      settle(null);
    });
    server.listen(port, '127.0.0.1', () => {
      settle(server);
    });
  });
}

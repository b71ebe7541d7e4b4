/**
 * Finds free ports on 127.0.0.1 for servers that start later or restart. They are below the range from which
 * the kernel takes ports for outgoing connections: a connection could take such a port before the server has
 * started, or while it is down.
 */
import { createServer } from 'node:net';

const FIRST = 10_000;
/**
 * Each process uses one range, which depends on its ID. Test files that run in parallel have neighbouring
 * IDs, so their ranges differ.
 */
const RANGES = 55;
const RANGE = 200;

const first = FIRST + (process.pid % RANGES) * RANGE;
let taken = 0;

/**
 * Each call returns other ports, until the range is used up and starts again. Skips ports on which a process
 * listens.
 */
export async function freePorts(count: number): Promise<number[]> {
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

function isFree(port: number): Promise<boolean> {
  return new Promise((settle) => {
    const server = createServer();
    server.once('error', () => {
      settle(false);
    });
    server.listen(port, '127.0.0.1', () => {
      server.close(() => {
        settle(true);
      });
    });
  });
}

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { ACCEPTS_AT_ONCE, ACCEPTS_PER_SECOND, listenBounded } from '../../../src/lib/bounded-listener.js';
import { createLog } from '../../../src/log.js';
import { serveHttp } from '../../../src/registrator/standalone/run.js';

const host = '127.0.0.1';
let clients: Socket[];

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance', 'setTimeout', 'clearTimeout'] });
  clients = [];
});

afterEach(() => {
  for (const client of clients) client.destroy();
  vi.useRealTimers();
});

const portOf = (server: Server) => (server.address() as AddressInfo).port;

/**
 * Returns a function that tells how many connections the server has accepted, once it has taken all that it
 * wants.
 */
function countAccepts(server: Server): () => Promise<number> {
  let count = 0;
  server.on('connection', () => (count += 1));
  onTestFinished(() => void server.close());
  return async () => {
    // Node accepts a waiting connection in each round of its event loop.
    for (let before = -1; before !== count;) {
      before = count;
      for (let round = 0; round < 5; round++) await new Promise(setImmediate);
    }
    return count;
  };
}

/** Resolves when the kernel has all of them, accepted or not. */
async function open(server: Server, count: number): Promise<void> {
  const added = Array.from({ length: count }, () => connect(portOf(server), host));
  clients.push(...added);
  await Promise.all(added.map((client) => once(client, 'connect')));
}

it('accepts a limited number of connections per second, refuses none, and serves open ones meanwhile', async () => {
  const server = createServer((socket) => socket.on('error', () => undefined).pipe(socket));
  await listenBounded(server, { host, port: 0 });
  const accepted = countAccepts(server);
  await open(server, ACCEPTS_AT_ONCE + 120);
  expect(await accepted()).toBe(ACCEPTS_AT_ONCE);
  const [first, last] = [clients[0]!, clients.at(-1)!];
  for (const client of [first, last]) client.write('hello');
  expect(String(await once(first, 'data'))).toBe('hello');

  vi.advanceTimersByTime(100);
  expect(await accepted()).toBe(ACCEPTS_AT_ONCE + ACCEPTS_PER_SECOND / 10);
  vi.advanceTimersByTime(100);
  expect(String(await once(last, 'data'))).toBe('hello');
});

it('bounds the port of the stand-alone registrator', async () => {
  const server = await serveHttp({ host, port: 0 }, () => null, createLog('silent'));
  const accepted = countAccepts(server);
  await open(server, ACCEPTS_AT_ONCE + 10);
  expect(await accepted()).toBe(ACCEPTS_AT_ONCE);
});

it('reports a port that is taken, and an address that the host does not have', async () => {
  const first = createServer();
  await listenBounded(first, { host, port: 0 });
  onTestFinished(() => void first.close());
  await expect(listenBounded(createServer(), { host, port: portOf(first) })).rejects.toMatchObject({
    code: 'EADDRINUSE',
  });
  await expect(listenBounded(createServer(), { host: '192.0.2.1', port: 0 })).rejects.toMatchObject({
    code: 'EADDRNOTAVAIL',
  });
});

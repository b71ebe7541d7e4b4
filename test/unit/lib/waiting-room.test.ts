import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ADMISSIONS_AT_ONCE, WaitingRoom } from '../../../src/lib/waiting-room.js';

let server: Server;
let clients: Socket[];
/** What the server has got of each connection. */
let served: { stream: Duplex; text: string }[];
let greetings: number;

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance', 'setTimeout', 'clearTimeout'] });
  [clients, served, greetings] = [[], [], 0];
  server = createServer((stream) => {
    const one = { stream, text: '' };
    served.push(one);
    stream.on('data', (piece) => (one.text += String(piece)));
  });
  const kindOfCaller = () => {
    greetings += 1;
    return Promise.resolve('unauthenticated' as const);
  };
  new WaitingRoom(server, { admissionsPerSecond: 1, kindOfCaller });
  await once(server.listen(0, '127.0.0.1'), 'listening');
});

afterEach(() => {
  for (const client of clients) client.destroy();
  server.close();
  vi.useRealTimers();
});

function greet(text: string, localAddress = '127.0.0.1'): Socket {
  const client = connect({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, localAddress });
  clients.push(client.on('error', () => undefined).resume());
  client.write(text);
  return client;
}

/** Does not advance the fake clock, as `expect.poll` would. */
async function until(isDone: () => boolean): Promise<void> {
  while (!isDone()) await new Promise(setImmediate);
}

it('first admits who was not admitted yet: another address, or another greeting', async () => {
  greet('first');
  await until(() => served.length === 1);
  for (let left = ADMISSIONS_AT_ONCE - 1; left > 0; left--) greet('flood');
  await until(() => served.length === ADMISSIONS_AT_ONCE);
  greet('other', '127.0.0.2');
  greet('longer one');
  for (let left = 10; left > 0; left--) greet('flood');
  await until(() => greetings === ADMISSIONS_AT_ONCE + 12);
  await vi.advanceTimersByTimeAsync(2000);
  await until(() => served.every(({ text }) => text !== ''));
  const later = served.slice(ADMISSIONS_AT_ONCE).map(({ text }) => text);
  expect(later.toSorted()).toEqual(['longer one', 'other']);
});

it('admits another address while an unauthenticated caller varies his greeting', async () => {
  for (let left = ADMISSIONS_AT_ONCE; left > 0; left--) greet('flood');
  await until(() => served.length === ADMISSIONS_AT_ONCE);
  greet('peer', '127.0.0.2');
  greet('peer', '127.0.0.2');
  for (let length = 10; length < 60; length++) greet('x'.repeat(length));
  await until(() => greetings === ADMISSIONS_AT_ONCE + 52);
  await vi.advanceTimersByTimeAsync(3000);
  await until(() => served.every(({ text }) => text !== ''));
  const later = served.slice(ADMISSIONS_AT_ONCE).map(({ text }) => text);
  expect(later).toEqual(['peer', expect.stringMatching(/^x/), 'peer']);
});

it('passes on 8 KiB of a connection, and ends it when its time is over', async () => {
  const client = greet('hello');
  await until(() => served.length === 1);
  client.write('x'.repeat(2 ** 20));
  await until(() => served[0]!.text.length >= 8000);
  await vi.advanceTimersByTimeAsync(15_000);
  await until(() => client.destroyed && served[0]!.stream.destroyed);
  expect(served[0]!.text.length).toBeLessThanOrEqual(8192);
});

/** What callers cost the port for metrics and health checks. */
import { once } from 'node:events';
import type { Server } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { MAX_GUESTS, ADMISSIONS_AT_ONCE } from '../../../../src/lib/waiting-room.js';
import { createLog } from '../../../../src/log.js';
import { serveHttp } from '../../../../src/registrator/standalone/run.js';

const host = '127.0.0.1';
const current = vi.fn(() => null);
let server: Server;
let opened: Socket[];

beforeEach(async () => {
  // The clock of the waiting room stands still, so an admission never comes back by itself.
  vi.useFakeTimers({ toFake: ['performance'] });
  current.mockClear();
  opened = [];
  server = await serveHttp({ host, port: 0 }, current, createLog('silent'));
});

afterEach(() => {
  for (const socket of opened) socket.destroy();
  server.close();
  vi.useRealTimers();
});

function send(bytes: string, localAddress = host): Socket {
  const socket = connect({ host, port: (server.address() as AddressInfo).port, localAddress });
  opened.push(socket.on('error', () => undefined));
  socket.write(bytes);
  return socket;
}

const get = (path: string) => `GET ${path} HTTP/1.1\r\nHost: x\r\n\r\n`;
const closed = (socket: Socket) => new Promise((resolve) => socket.resume().once('close', resolve));

it('handles one request of a connection', async () => {
  await closed(send(get('/metrics').repeat(200)));
  expect(current).toHaveBeenCalledOnce();
});

it('keeps a limited number of silent connections', async () => {
  // In groups, because the kernel would drop what exceeds the backlog of the port.
  while (opened.length <= MAX_GUESTS)
    await Promise.all(Array.from({ length: 205 }, () => once(send('').resume(), 'connect')));
  await expect.poll(() => opened.filter(({ destroyed }) => !destroyed).length).toBe(MAX_GUESTS);
});

it('gives the next admission to a health check from another address than a flood', async () => {
  await Promise.all(Array.from({ length: ADMISSIONS_AT_ONCE }, () => closed(send(get('/metrics')))));
  const check = send(get('/healthz'), '127.0.0.2');
  const flood = Array.from({ length: 50 }, (_, index) => send(get(`/metrics?${'x'.repeat(index + 1)}`)));
  await Promise.all([check, ...flood].map((socket) => once(socket, 'connect')));
  // One admission comes back.
  vi.advanceTimersByTime(60);
  expect(await text(check)).toMatch(/^HTTP\/1.1 200 /);
  expect(current).toHaveBeenCalledTimes(ADMISSIONS_AT_ONCE);
});

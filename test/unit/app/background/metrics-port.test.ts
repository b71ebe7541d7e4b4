import { once } from 'node:events';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { openMetricsPort } from '../../../../src/app/background/metrics-port.js';
import { ADMISSIONS_AT_ONCE } from '../../../../src/lib/waiting-room.js';
import { createLog } from '../../../../src/log.js';
import { freePort } from '../../../support/free-ports.js';

const host = '127.0.0.1';
const read = vi.fn(() => Promise.resolve({ contentType: 'text/plain', text: 'openebs_healthy 1\n' }));
let stopping: AbortController;
let port: number;

const open = () =>
  openMetricsPort(
    { log: createLog('silent'), signal: stopping.signal, requestId: 'test' },
    { host, port },
    read,
  );

function send(request = 'GET /metrics', localAddress = host) {
  const socket = connect({ host, port, localAddress }).on('error', () => undefined);
  socket.write(`${request} HTTP/1.1\r\nHost: x\r\n\r\n`);
  return socket;
}

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  read.mockClear();
  stopping = new AbortController();
  port = await freePort();
  await open();
});

afterEach(() => {
  stopping.abort();
  vi.useRealTimers();
});

it.each(['GET /v1/records', 'GET /metrics/../v1/records', 'POST /metrics'])('rejects %s', async (request) => {
  expect(await text(send(request))).toMatch(/^HTTP\/1.1 404 /);
  expect(read).not.toHaveBeenCalled();
});

it('collects once for a flood, and gives the next admission to another address', async () => {
  await Promise.all(Array.from({ length: ADMISSIONS_AT_ONCE }, () => text(send())));
  const flood = Array.from({ length: 20 }, () => send());
  const scrape = send('GET /metrics', '127.0.0.2');
  await Promise.all([...flood, scrape].map((socket) => once(socket, 'connect')));
  // The kernel accepts in order, so the server has read the others when it has closed this one.
  await text(connect({ host, port }).end());
  vi.advanceTimersByTime(250);
  expect(await text(scrape)).toContain('openebs_healthy 1');
  expect(flood.filter(({ bytesRead }) => bytesRead > 0)).toEqual([]);
  expect(read).toHaveBeenCalledOnce();
});

it('hides the cause of an error, and collects again after 2 s', async () => {
  read.mockRejectedValueOnce(new Error('secret'));
  const answer = await text(send());
  expect(answer).toMatch(/^HTTP\/1.1 500 /);
  expect(answer).not.toContain('secret');
  vi.advanceTimersByTime(2000);
  expect(await text(send())).toContain('openebs_healthy 1');
});

it('names the setting if the port is taken', async () => {
  await expect(open()).rejects.toThrow(/EADDRINUSE.*METRICS_LISTEN/);
});

it('closes the port when the plugin stops', async () => {
  stopping.abort();
  await expect(text(send())).rejects.toThrow('ECONNREFUSED');
});

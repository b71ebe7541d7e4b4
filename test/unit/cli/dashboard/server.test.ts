import { once } from 'node:events';
import { request } from 'node:http';
import { connect } from 'node:net';
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import type { AdminClient } from '../../../../src/admin/client.js';
import { stub } from '../../../support/stub.js';
import { createApi } from '../../../../src/cli/dashboard/api.js';
import {
  type Dashboard,
  type DashboardSettings,
  serveDashboard,
} from '../../../../src/cli/dashboard/server.js';
import { callHttp } from '../../../../src/lib/http-call.js';
import { extensions } from '../../../support/commands.js';

const IDLE_MS = 60_000;
const asked = vi.fn().mockResolvedValue({});
const admin: AdminClient = { get: asked, post: asked, remove: asked };
const SECRET = 'a-secret';
const start = (port = 0, more: Partial<DashboardSettings> = {}) =>
  serveDashboard({
    api: createApi(stub({ admin, services: extensions })),
    script: '',
    style: '',
    secret: SECRET,
    listen: { address: '127.0.0.1', port },
    idleMs: IDLE_MS,
    ...more,
  });
const allowed = { authorization: `Bearer ${SECRET}` };
let dashboard: Dashboard;

beforeAll(async () => {
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  dashboard = await start();
});

beforeEach(() => {
  asked.mockClear();
});

afterAll(() => {
  vi.runAllTimers();
  vi.useRealTimers();
});

async function statusOf(
  call: string,
  headers: Record<string, string> = allowed,
  { port } = dashboard,
): Promise<number> {
  const [method, path] = call.split(' ');
  const options = { host: '127.0.0.1', port, agent: false, method, path, headers };
  return (await callHttp(request, options, { maxBytes: Infinity })).status;
}

it.each(Object.keys(createApi(stub({ admin, services: extensions }))))(
  '%s needs the secret, and the name of the loopback address',
  async (call) => {
    expect(await statusOf(call, {})).toBe(401);
    expect(await statusOf(call, { authorization: allowed.authorization.slice(0, -1) })).toBe(401);
    expect(await statusOf(call, { ...allowed, host: 'localhost.example.com' })).toBe(403);
    expect(asked).not.toHaveBeenCalled();
  },
);

it.each(['GET /v1/records', 'GET /api/../v1/records', 'POST /v1/trash/remove', 'GET /api/resize'])(
  'does not pass %s on',
  async (call) => {
    expect(await statusOf(call)).toBe(404);
    expect(asked).not.toHaveBeenCalled();
  },
);

it('survives an invalid path, and answers through a tunnel with another port', async () => {
  expect(await statusOf('GET //[', {})).toBeGreaterThanOrEqual(400);
  expect(await statusOf('GET /api/services', { ...allowed, host: 'localhost:1' })).toBe(200);
});

it('closes the silent connections of an unauthenticated caller, and answers the owner', async () => {
  const silent = Array.from({ length: 100 }, () => connect(dashboard.port, '127.0.0.1').resume());
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  expect(await statusOf('GET /api/services')).toBe(200);
  vi.advanceTimersByTime(15_000);
  await Promise.all(silent.map((socket) => once(socket, 'close')));
});

/** Sends the parts one after the other, and returns the number of answers. */
async function countAnswers(...parts: string[]): Promise<number> {
  const socket = connect(dashboard.port, '127.0.0.1').setNoDelay();
  let received = '';
  socket.on('error', () => undefined).on('data', (data) => (received += String(data)));
  const closed = new Promise((resolve) => socket.once('close', resolve));
  for (const part of parts) {
    await new Promise((resolve) => socket.write(part, resolve));
    // The server has read the part when it answers a later connection.
    await statusOf('GET /api/services');
  }
  await closed;
  return received.split('HTTP/1.1 ').length - 1;
}

const get = (path: string, more = '') => `GET ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\n${more}\r\n`;
const LAST = 'Connection: close\r\n';

it.each(['/script.js', '/api/services'])(
  'answers an unauthenticated caller only once on a connection: %s',
  async (path) => {
    expect(await countAnswers(get(path).repeat(100) + get(path, LAST))).toBe(1);
    expect(await countAnswers(get(path).repeat(1400) + get(path, LAST))).toBe(0);
  },
);

it('sets no bounds for the owner, also if the secret arrives late', async () => {
  const secret = `Authorization: ${allowed.authorization}\r\n`;
  const first = get('/api/services', secret);
  const others = first.repeat(200) + get('/api/services', secret + LAST);
  expect(await countAnswers(first, others)).toBe(202);
  expect(await countAnswers(first.slice(0, 20), first.slice(20), others)).toBe(202);
});

it('names the remedy if the port is taken', async () => {
  await expect(start(dashboard.port)).rejects.toThrow(/EADDRINUSE.*choose another --listen/);
});

it('answers at the name of its URL, and at no other one', async () => {
  const proxied = await start(0, { url: new URL('https://ops.example.com/openebs/'), idleMs: Infinity });
  onTestFinished(() => {
    proxied.close();
  });
  expect(proxied.url).toBe('https://ops.example.com/openebs/');
  expect(await statusOf('GET /api/services', { ...allowed, host: 'ops.example.com' }, proxied)).toBe(200);
  expect(await statusOf('GET /api/services', { host: 'ops.example.com' }, proxied)).toBe(401);
  expect(await statusOf('GET /', { host: 'ops.example.com.evil.org' }, proxied)).toBe(403);
  expect(await statusOf('GET /', { host: 'ops.example.com' })).toBe(403);
});

it('stays for a visitor, but not for an unauthenticated caller', async () => {
  await statusOf('GET /api/services');
  vi.advanceTimersByTime(IDLE_MS - 1);
  await statusOf('GET /api/services');
  vi.advanceTimersByTime(IDLE_MS - 1);
  expect(await statusOf('GET /', {})).toBe(200);
  vi.advanceTimersByTime(1);
  await dashboard.ended;
  await expect(statusOf('GET /')).rejects.toThrow('ECONNREFUSED');
});

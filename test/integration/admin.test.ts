import { mkdtemp, rm, stat, writeFile } from 'node:fs/promises';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { ClusterMessage, NodeMessage } from '../../src/admin/messages.js';
import type { AdminApi } from '../../src/admin/router.js';
import { clusterRoutes } from '../../src/admin/routes/cluster.js';
import { nodeRoutes } from '../../src/admin/routes/nodes.js';
import { type ReportRouteDeps, reportRoutes } from '../../src/admin/routes/reports.js';
import { type AdminServer, createAdminServer } from '../../src/admin/server.js';
import type { EventsQuery } from '../../src/admin/events-query.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { eventually } from '../support/eventually.js';

let folder: string;
let socketPath: string;
let server: AdminServer;
let stopping: AbortController;
let logged: string[];
let prefixes: string[];
let queries: EventsQuery[];

interface Answer<Body> {
  readonly status: number | undefined;
  readonly type: string | undefined;
  readonly body: Body;
}

async function getText(url: string, method = 'GET'): Promise<Answer<string>> {
  return new Promise((resolve, reject) => {
    const sent = request({ socketPath, path: url, method, agent: false }, (response) => {
      text(response).then((body) => {
        resolve({ status: response.statusCode, type: response.headers['content-type'], body });
      }, reject);
    });
    sent.on('error', reject).end();
  });
}

async function get(url: string, method = 'GET'): Promise<Omit<Answer<unknown>, 'type'>> {
  const { status, body } = await getText(url, method);
  return { status, body: JSON.parse(body) as unknown };
}

const event = {
  node: 'n1',
  type: 'container',
  action: 'start',
  actor: 'c1',
  attributes: { name: 'web', tier: 'front' },
  scope: 'local',
  timeNano: '1767323045123456789',
};

async function waitUntilReady(): Promise<void> {
  await eventually(async () => {
    expect((await get('/v1/health')).status).toBe(200);
  });
}

const health = { version: '1.2.3', node: 'n1', cluster: 'c1', healthy: true, problems: {} };
const cluster: ClusterMessage = {
  id: 'c1',
  createdAt: '2026-01-02T03:04:05Z',
  node: 'n1',
  etcd: { own: true, endpoints: ['https://127.0.0.1:23790'], usable: true, problem: null, answerMs: 2 },
};
const node: NodeMessage = {
  id: 'n1',
  self: true,
  state: 'alive',
  since: '2026-01-02T03:04:05Z',
  unavailableSeconds: null,
  hostname: 'a',
  address: '127.0.0.1',
  engineVersion: '28.2.2',
  pluginVersion: '1.2.3',
  pools: { secrets: { sizeBytes: 2, freeBytes: 1 } },
  problems: { 'vault-token': 'its disk is full' },
  labels: { rack: '7', 'join-token': 'hidden' },
  drained: false,
  error: '',
};

function serve({ routes = [], refusal = null }: Partial<AdminApi> = {}): void {
  stopping = new AbortController();
  const log = createLog('error', { write: (line: string) => void logged.push(line) });
  const deps: ReportRouteDeps = {
    revision: () => Promise.resolve(1),
    health: () => ({ ...health, etcd: { password: 'hidden' } }),
    cluster: () => Promise.resolve({ ...cluster, etcd: { ...cluster.etcd, password: 'hidden' } }),
    nodes: () => Promise.resolve({ nodes: [node], problem: null }),
    neighbours: () => Promise.resolve([]),
    volumes: () =>
      Promise.resolve({
        volumes: [{ name: 'db', mountpoint: '', createdAt: '2026-01-02T03:04:05Z', status: {} }],
      }),
    records(prefix) {
      prefixes.push(prefix);
      if (prefix === '/down') return Promise.reject(new AppError('unavailable', 'etcd does not answer'));
      const value = JSON.stringify({ volume: 'db', chapSecret: 'hidden' });
      return Promise.resolve([{ key: '/openebs/attachments/a', value, modRevision: 7 }]);
    },
    events(query) {
      queries.push(query);
      return Promise.resolve({ events: [event], truncated: true, damaged: 2 });
    },
    registry: () => ({ ...registry, secret: 'hidden' }),
    metrics: () =>
      Promise.resolve({ contentType: 'text/plain; version=0.0.4; charset=utf-8', text: '# HELP a b\na 1\n' }),
  };
  server = createAdminServer({ routes: [...reportRoutes(deps), ...routes], refusal, log }, 20);
  server.serve({ log, signal: stopping.signal, requestId: 'test' }, socketPath);
}

const registry = { ready: true, backends: {}, policies: [], problems: [] };

async function close(): Promise<void> {
  stopping.abort();
  await server.close();
}

beforeEach(async () => {
  [logged, prefixes, queries] = [[], [], []];
  folder = await mkdtemp(path.join(tmpdir(), 'admin-'));
  socketPath = path.join(folder, 'run/admin.sock');
  serve();
  await waitUntilReady();
});

afterEach(async () => {
  await close();
  await rm(folder, { recursive: true, force: true });
});

describe('the admin API', () => {
  it('listens on a socket that only root can open', async () => {
    expect((await stat(socketPath)).mode & 0o777).toBe(0o600);
  });

  it('is available again after its directory was deleted', async () => {
    await rm(path.dirname(socketPath), { recursive: true });
    await waitUntilReady();
    expect((await stat(path.dirname(socketPath))).mode & 0o777).toBe(0o700);
    expect((await stat(socketPath)).mode & 0o777).toBe(0o600);
    // One error is possible: the directory may be deleted just before the server creates the socket in it.
    expect(logged.length).toBeLessThanOrEqual(1);
  });

  it('logs once which file blocks its socket, and starts when that file is removed', async () => {
    await close();
    await writeFile(socketPath, '');
    serve();
    await eventually(() => {
      expect(logged.join()).toContain('this file is not a socket; remove it');
    });
    await new Promise((resolve) => setTimeout(resolve, 100));
    expect(logged).toHaveLength(1);
    await rm(socketPath);
    await waitUntilReady();
  });

  it('lists volumes, but rejects all changes with the reason, if the plugin has rejected its settings', async () => {
    await close();
    serve({ refusal: new AppError('conflict', 'NODE_ID was changed') });
    await waitUntilReady();
    const error = { code: 'conflict', message: 'NODE_ID was changed' };
    for (const url of ['/v1/cluster/init', '/v1/nodes/n1/settings', '/v1/placement'])
      expect(await get(url, 'POST')).toEqual({ status: 409, body: { error } });
    expect((await get('/v1/volumes')).status).toBe(200);
  });

  it('returns the health and the volumes, without secrets', async () => {
    expect(await get('/v1/health')).toEqual({
      status: 200,
      body: { ...health, etcd: { password: '[redacted]' } },
    });
    expect(await get('/v1/volumes')).toMatchObject({ status: 200, body: { volumes: [{ name: 'db' }] } });
  });

  it('returns the cluster and its nodes, without secrets', async () => {
    expect(await get('/v1/cluster')).toEqual({
      status: 200,
      body: { ...cluster, etcd: { ...cluster.etcd, password: '[redacted]' } },
    });
    expect(await get('/v1/nodes')).toEqual({
      status: 200,
      body: { nodes: [node], problem: null },
    });
  });

  it('returns the records below a prefix, without secrets', async () => {
    expect(await get('/v1/records?prefix=/openebs/att')).toEqual({
      status: 200,
      body: {
        entries: [
          {
            key: '/openebs/attachments/a',
            modRevision: 7,
            value: { volume: 'db', chapSecret: '[redacted]' },
          },
        ],
      },
    });
    await get('/v1/records');
    expect(prefixes).toEqual(['/openebs/att', '']);
  });

  it('returns the events of a time range', async () => {
    const range = 'since=1767323045.123456789&until=2026-01-02T04:04:05%2B01:00';
    const rest = 'type=container,volume&action=start,exec_create&actor=web&node=ABCD:EF&limit=7';
    expect(await get(`/v1/events?${range}&${rest}`)).toEqual({
      status: 200,
      body: {
        events: [{ ...event, attributes: { name: 'web', tier: 'front' } }],
        truncated: true,
        damaged: 2,
      },
    });
    await get('/v1/events');
    expect(queries).toEqual([
      {
        sinceNano: 1_767_323_045_123_456_789n,
        untilNano: 1_767_323_045_000_000_000n,
        types: ['container', 'volume'],
        actions: ['start', 'exec_create'],
        actor: 'web',
        node: 'ABCD:EF',
        limit: 7,
      },
      {},
    ]);
  });

  it('accepts a duration for the parameter "since", and subtracts it from the current time', async () => {
    await get('/v1/events?since=10m');
    const agoMs = Date.now() - Number((queries[0]?.sinceNano ?? 0n) / 1_000_000n);
    expect(agoMs).toBeGreaterThanOrEqual(600_000);
    expect(agoMs).toBeLessThan(630_000);
  });

  const allowed = 'this request takes since, until, type, action, actor, node, limit, each at most once';
  it.each([
    ['/v1/events?sinse=10m', `unknown parameter "sinse": ${allowed}`],
    ['/v1/events?__proto__=x', `unknown parameter "__proto__": ${allowed}`],
    ['/v1/events?since=1m&since=2m', `since is given more than once: ${allowed}`],
    ['/v1/events?since=tomorrow', 'since is "tomorrow": give a time like 2026-01-02T03:04:05.678Z'],
    ['/v1/events?until=', 'until is "": give a time like'],
    ['/v1/events?type=container,', 'type contains an empty value: remove the empty value'],
    ['/v1/events?node=', 'node contains an empty value: remove the empty value'],
    ['/v1/events?limit=many', 'limit is "many": give a whole number'],
    ['/v1/events?limit=-1', 'limit is "-1": give a whole number'],
    ['/v1/records?prefx=a', 'unknown parameter "prefx": this request takes prefix, each at most once'],
    ['/v1/registry?a=b', 'unknown parameter "a": this request takes no parameters'],
    ['/metrics?name=a', 'unknown parameter "name": this request takes no parameters'],
  ])('refuses %s and says what is allowed', async (url, message) => {
    const { status, body } = await get(url);
    expect(status).toBe(400);
    expect(body).toMatchObject({
      error: { code: 'invalid_argument', message: expect.stringContaining(message) as unknown },
    });
    expect(queries).toEqual([]);
  });

  it('returns the state of the registrator, without secrets, and metrics for Prometheus', async () => {
    expect(await get('/v1/registry')).toEqual({
      status: 200,
      body: { ...registry, secret: '[redacted]' },
    });
    expect(await getText('/metrics')).toEqual({
      status: 200,
      type: 'text/plain; version=0.0.4; charset=utf-8',
      body: '# HELP a b\na 1\n',
    });
  });

  it('returns an error with its code, and logs it once', async () => {
    expect(await get('/v1/records?prefix=/down')).toEqual({
      status: 503,
      body: { error: { code: 'unavailable', message: 'etcd does not answer' } },
    });
    expect(logged).toHaveLength(1);
  });

  it('answers a request that has no route with a code of its own', async () => {
    expect(await get('/v1/future')).toEqual({
      status: 404,
      body: { error: { code: 'unknown_route', message: 'there is no GET /v1/future' } },
    });
  });

  it.each([
    ['GET', '/', 404],
    ['POST', '/v1/health', 404],
    ['GET', '/v1/records?prefix=a&prefix=b', 400],
  ])('answers %s %s with %d', async (method, url, status) => {
    expect(await get(url, method)).toMatchObject({ status });
  });
});

it('if the plugin does not run its own etcd, the admin API can remove hosts, and no error contains a join token', async () => {
  await close();
  const removed: string[] = [];
  const nodes = nodeRoutes({
    removeNode: (gone) => Promise.resolve(void removed.push(gone)),
    setNode: () => Promise.reject(new AppError('not_found', 'there is no such node')),
  });
  serve({ routes: [...nodes, ...clusterRoutes(null)] });
  await waitUntilReady();
  expect((await get('/v1/nodes/old', 'DELETE')).status).toBe(200);
  expect(removed).toEqual(['old']);
  const refused = await get('/v1/cluster/tokens/openebs-join-1-SECRET', 'DELETE');
  expect(refused.status).toBe(409);
  expect(`${JSON.stringify(refused.body)}${logged.join('')}`).not.toContain('SECRET');
  expect(logged).toHaveLength(1);
});

/** The read-only socket: which requests it passes on, and who may open it. */
import { chmod, chown, mkdir, mkdtemp, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { AdminApi } from '../../src/admin/router.js';
import { type AdminServer, createAdminServer } from '../../src/admin/server.js';
import { createSender } from '../../src/cli/admin-client.js';
import { adminClientOf } from '../../src/admin/client.js';
import { createEngineClient } from '../../src/cli/engine-client.js';
import { askSocket, type SocketRequest } from '../../src/cli/socket-request.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { findAllRoutes } from '../support/admin-routes.js';

const READ_ONLY = 'read-only';

/**
 * For each GET route: the read-only socket serves it, or why not. It may serve a route only if that changes
 * nothing and reveals no secret.
 */
const decisions: Record<string, Record<string, string>> = {
  core: {
    '/v1/cluster': READ_ONLY,
    '/v1/cluster/ca': READ_ONLY,
    '/v1/cluster/neighbours': READ_ONLY,
    '/v1/cluster/state-backups': READ_ONLY,
    '/v1/cluster/tokens': READ_ONLY,
    '/v1/events': READ_ONLY,
    '/v1/health': READ_ONLY,
    '/v1/nodes': READ_ONLY,
    '/v1/operations': READ_ONLY,
    '/v1/placement': READ_ONLY,
    '/v1/pools': READ_ONLY,
    '/v1/pools/ceph': READ_ONLY,
    '/v1/pools/default': READ_ONLY,
    '/v1/pools/problems': READ_ONLY,
    '/v1/trash': READ_ONLY,
    '/v1/trash/early-deletions': READ_ONLY,
    '/v1/unreadable-records': READ_ONLY,
    '/v1/volumes': READ_ONLY,
    '/v1/records': 'all records; only the names of fields hide their secrets',
    '/v1/cluster/state-backups/cluster': 'opens a file that the caller names',
    '/v1/cluster/recover': 'a part of "cluster recover"',
    '/v1/inventory': 'for the dashboard',
    '/v1/services': 'for the dashboard',
    '/v1/revision': 'for the dashboard',
    '/v1/io': 'for the dashboard',
    '/v1/registry': 'no command needs it',
    '/metrics': 'no command needs it',
  },
  snapshots: {
    '/v1/snapshots': READ_ONLY,
    '/v1/snapshots/cost': 'a part of "snapshot create"',
  },
  projects: {
    '/v1/projects': READ_ONLY,
    '/v1/project-snapshots': READ_ONLY,
    '/v1/project-problems': READ_ONLY,
    '/v1/project-reports': READ_ONLY,
    '/v1/copies': READ_ONLY,
    '/v1/retirement': 'a part of "cluster leave"',
    '/v1/project-directories': 'finds the project for commands that need root',
    '/v1/project-hosts/:name': 'can ask all hosts',
    '/v1/projects/:name': 'a part of "project snapshot"',
    '/v1/projects/:name/cost': 'a part of "project snapshot"',
    '/v1/projects/:name/newest-data': 'a part of "snapshot rollback"',
  },
  backups: {
    '/v1/backup-default': READ_ONLY,
    '/v1/backup-plans': READ_ONLY,
    '/v1/notifications': READ_ONLY,
    '/v1/applications': READ_ONLY,
    '/v1/repositories': READ_ONLY,
    '/v1/repositories/backups': READ_ONLY,
    '/v1/backup-runs/:id': 'a part of "backup create"',
  },
  failover: { '/v1/failovers': READ_ONLY },
  networks: { '/v1/networks': READ_ONLY, '/v1/networks/faults': READ_ONLY },
  replication: { '/v1/replicated-pool': READ_ONLY, '/v1/replicated-pool/name': READ_ONLY },
};

const log = createLog('error', { write: () => undefined });
const found = await findAllRoutes();
const decided = [...new Set(found.map(({ owner }) => owner))].flatMap((owner) =>
  Object.entries(decisions[owner] ?? {}),
);
const routes = found.map(({ route }) =>
  route.path === '/v1/health' ? { ...route, handle: () => ({ node: 'n1' }) } : route,
);

let folder: string;
let socketPath: string;
let engineSocket: string;
let server: AdminServer;
let stopping: AbortController;
let authorizationPlugins: () => Promise<string[]>;

const ask = (request: SocketRequest) => askSocket(socketPath, request, 20_000);
const untilAccess = (expected: string) =>
  vi.waitFor(async () => {
    const { gid, mode } = await stat(socketPath);
    expect(`${String(gid)} ${(mode & 0o777).toString(8)}`).toBe(expected);
  }, 20_000);

async function createEngineSocket(gid: number, mode: number): Promise<void> {
  await rm(engineSocket, { force: true });
  await writeFile(engineSocket, '', { mode: 0o600 });
  await chown(engineSocket, 0, gid);
  await chmod(engineSocket, mode);
}

async function serve(api: AdminApi): Promise<void> {
  stopping = new AbortController();
  server = createAdminServer(api, 20);
  server.serve({ log, signal: stopping.signal, requestId: 'test' }, path.join(folder, 'own', 'admin.sock'), {
    socketPath,
    engineSocket,
    authorizationPlugins: () => authorizationPlugins(),
  });
  await untilAccess('991 660');
}

beforeEach(async () => {
  folder = await mkdtemp(path.join(tmpdir(), 'read-only-'));
  socketPath = path.join(folder, 'read-only.sock');
  engineSocket = path.join(folder, 'engine', 'docker.sock');
  await mkdir(path.dirname(engineSocket));
  await chmod(path.dirname(engineSocket), 0o755);
  await createEngineSocket(991, 0o660);
  authorizationPlugins = () => Promise.resolve([]);
  await serve({ routes, refusal: null, log });
});

afterEach(async () => {
  stopping.abort();
  await server.close();
  await rm(folder, { recursive: true });
});

it('declares each route once', () => {
  const calls = routes.map((route) => `${route.method} ${route.path}`);
  expect(calls).toEqual([...new Set(calls)]);
});

it('has a decision for each GET route', () => {
  const all = routes.filter(({ method }) => method === 'GET').map((route) => route.path);
  expect(all.toSorted()).toEqual(decided.map(([one]) => one).toSorted());
});

it('refuses all other routes and methods, and other spellings of a path', async () => {
  expect(routes.length).toBeGreaterThan(45);
  const passed: string[] = [];
  const spellings = [
    '/v1/health/../records',
    '/V1/RECORDS',
    '//v1/records',
    '/v1/records?/v1/health',
    '/v1/projects/x',
  ];
  const declared = routes.map((route) => ({ method: route.method, path: route.path }));
  for (const request of [...declared, ...spellings.map((one) => ({ method: 'GET', path: one }) as const)])
    if ((await ask(request)).status !== 403) passed.push(`${request.method} ${request.path}`);
  const allowed = decided.filter(([, decision]) => decision === READ_ONLY);
  expect(passed.toSorted()).toEqual(allowed.map(([one]) => `GET ${one}`).toSorted());
});

it('gives the reason if the plugin only lists volumes, and still serves no route of root', async () => {
  stopping.abort();
  await server.close();
  const reports = routes.filter((route) => ['/v1/health', '/v1/records'].includes(route.path));
  await serve({ routes: reports, refusal: new AppError('conflict', 'NODE_ID was changed'), log });
  expect(await ask({ method: 'GET', path: '/v1/health' })).toMatchObject({ status: 200 });
  const refused = { status: 409, text: expect.stringContaining('NODE_ID was changed') as unknown };
  expect(await ask({ method: 'GET', path: '/v1/pools' })).toEqual(refused);
  expect(await ask({ method: 'GET', path: '/v1/records' })).toEqual(refused);
  expect(await ask({ method: 'POST', path: '/v1/pools' })).toMatchObject({ status: 403 });
});

it("follows the group and the mode of Docker's socket", async () => {
  await createEngineSocket(992, 0o660);
  await untilAccess('992 660');
  await chmod(engineSocket, 0o600);
  await untilAccess('992 600');
  await rm(engineSocket);
  await untilAccess('0 600');
  await createEngineSocket(991, 0o666);
  await untilAccess('991 666');
  await rm(socketPath);
  await untilAccess('991 666');
  await chmod(path.dirname(engineSocket), 0o700);
  await untilAccess('0 600');
  expect((await stat(path.join(folder, 'own'))).mode & 0o777).toBe(0o700);
});

it('answers only while the engine is known to have no authorization plugin', async () => {
  const engine = createEngineClient(`unix://${engineSocket}`);
  const client = adminClientOf(
    createSender({
      socketPath,
      isGiven: false,
      engine,
      sudoLine: 'sudo docker openebs status',
    }),
  );
  await expect(client.get('/v1/health')).resolves.toMatchObject({ node: 'n1' });
  authorizationPlugins = () => Promise.resolve(['opa']);
  await expect(client.get('/v1/health')).rejects.toThrow(
    'Docker limits its users with the authorization plugin opa, so this command needs root. Run:\n  sudo docker openebs status',
  );
  authorizationPlugins = () => Promise.reject(new Error('denied'));
  await expect(client.get('/v1/health')).rejects.toThrow('cannot find out whether Docker limits its users');
});

import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { oneTimeContainers } from '../../../src/docker/containers.js';
import { createEngine, type Engine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import { type FakeEngine, packedImage, startFakeEngine } from '../../fakes/engine-server.js';
import { imitation, ownContainer } from '../../fakes/own-container.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let fake: FakeEngine;
/** The query of the last request for a list. */
let query: URLSearchParams;

beforeEach(async () => {
  fake = await startFakeEngine();
});

afterEach(() => fake.close());

function engineWith(containers: readonly unknown[]): Engine {
  fake.handle('GET', '/containers/json', (_request, response, url) => {
    query = url.searchParams;
    response.end(JSON.stringify(query.has('all') ? containers : []));
  });
  return createEngine(fake.socketPath, packedImage);
}

it('removes orphaned containers by ID and without force', async () => {
  const removed: unknown[] = [];
  const listed = ['left', 'kept', 'running', 'gone'].map((name) => ({
    Id: `${name}-id`,
    Names: [`/${name}`],
    Mounts: [],
  }));
  for (const [id, status] of Object.entries({ 'left-id': 204, 'running-id': 409, 'gone-id': 404 }))
    fake.handle('DELETE', `/containers/${id}`, (_request, response, url) => {
      if (status === 204) removed.push({ id, query: url.search });
      response.writeHead(status).end();
    });
  const isOrphaned = (name: string) => Promise.resolve(name !== 'kept');
  expect(await engineWith(listed).removeOrphanedContainers(ctx, 'role', isOrphaned)).toEqual(['left']);
  expect(JSON.parse(query.get('filters')!)).toEqual({
    label: ['role'],
    status: ['created', 'exited', 'dead'],
  });
  expect(removed).toEqual([{ id: 'left-id', query: '' }]);
});

it('lists the volumes of a container, whatever the name of the plugin, and none of the driver local', async () => {
  const Mounts = [
    { Type: 'volume', Name: 'twice', Driver: 'openebs:latest' },
    { Type: 'volume', Name: 'db', Driver: 'openebs' },
    { Type: 'volume', Name: 'twice', Driver: 'openebs:latest' },
    { Type: 'volume', Name: 'other', Driver: 'local' },
    { Type: 'volume', Name: 'similar', Driver: 'registry.example.com/openebs:1' },
    { Type: 'bind', Source: '/srv' },
  ];
  const engine = engineWith([{ Id: 'c1', Names: ['/web'], Image: 'nginx', Mounts }]);
  expect(await engine.userContainers(ctx)).toEqual([
    { id: 'c1', name: 'web', image: 'nginx', volumes: ['db', 'similar', 'twice'] },
  ]);
});

it("leaves the plugin's containers out of the list of all, but no container with a volume", async () => {
  const { Labels, Mounts } = ownContainer('openebs-keeper');
  const listed = [
    {
      Id: 'c1',
      Names: ['/openebs-keeper'],
      Image: 'own',
      Labels,
      Mounts,
    },
    { Id: 'c3', Names: ['/openebs-x'], Image: 'nginx', ...imitation('openebs-x') },
    { Id: 'c2', Names: ['/web'], Image: 'nginx', Labels, Mounts: [{ Name: 'db', Driver: 'openebs' }] },
  ];
  const found = await engineWith(listed).userContainers(ctx);
  expect(found.map(({ name }) => name)).toEqual(['openebs-x', 'web']);
});

it("lists the plugin's containers by their original names, and prefers the running one", async () => {
  const listed = [
    ['a', 'running'],
    ['a', 'exited'],
    ['b', 'created'],
    ['b', 'restarting'],
    ['c', 'dead'],
    ['d', 'paused'],
  ].map(([name, State]) => ({
    ...ownContainer(`openebs-${String(name)}`, { 'openebs.volume': `of-${String(name)}` }),
    State,
  }));
  const engine = engineWith([...listed, { ...imitation('openebs-c'), State: 'running' }]);
  const booked = await engine.ownContainers(ctx);
  const runs = [...booked].map(([name, container]) => [name, container.volume, container.runs]);
  expect(runs).toEqual([
    ['openebs-a', 'of-a', true],
    ['openebs-b', 'of-b', true],
    ['openebs-c', 'of-c', false],
    ['openebs-d', 'of-d', true],
  ]);
});

it('an odd container does not fail the list', async () => {
  const odd = [
    { Id: 'c1', Names: null, Labels: null, Mounts: null },
    { Id: 'c2', Names: 7, Mounts: [null] },
  ];
  const found = await engineWith([...odd, { Id: 'c3', Names: ['/web'] }]).userContainers(ctx);
  expect(found.map(({ name }) => name)).toEqual(['c1', 'c2', 'web']);
});

it('counts a container as one-time only if one of its own project waits for its end', () => {
  const containers = [
    ['shop', 'web', 'db:service_healthy:false,migrate:service_completed_successfully:false'],
    ['shop', 'db', ''],
    ['shop', 'migrate', ''],
    ['blog', 'migrate', ''],
  ].map(([project = '', service = '', dependencies = '']) => ({
    Id: `${project}-${service}`,
    Labels: {
      'com.docker.compose.project': project,
      'com.docker.compose.service': service,
      'com.docker.compose.depends_on': dependencies,
    },
  }));
  expect([...oneTimeContainers(containers)]).toEqual(['shop-migrate']);
});

import type Docker from 'dockerode';
import { expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { DockerEngine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import { packedImage } from '../../fakes/engine-server.js';
import { imitation, ownContainer } from '../../fakes/own-container.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
/** The cast: each test uses only some methods, and a fake cannot implement the whole class. */
const engineOf = (docker: object) => new DockerEngine(docker as Docker, packedImage);

it('removes orphaned containers by ID and without force', async () => {
  const removed: unknown[] = [];
  const listed = ['left', 'kept', 'running', 'gone'].map((name) => ({
    Id: `${name}-id`,
    Names: [`/${name}`],
    Mounts: [],
  }));
  const docker = {
    listContainers: (options: unknown) => {
      expect(options).toMatchObject({
        all: true,
        filters: { label: ['role'], status: ['created', 'exited', 'dead'] },
      });
      return Promise.resolve(listed);
    },
    getContainer: (id: string) => ({
      remove: ({ force }: { force?: boolean }) => {
        if (id !== 'left-id')
          return Promise.reject(Object.assign(new Error('no'), { statusCode: id === 'gone-id' ? 404 : 409 }));
        removed.push([id, force]);
        return Promise.resolve();
      },
    }),
  };
  const isOrphaned = (name: string) => Promise.resolve(name !== 'kept');
  expect(await engineOf(docker).removeOrphanedContainers(ctx, 'role', isOrphaned)).toEqual(['left']);
  expect(removed).toEqual([['left-id', undefined]]);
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
  const docker = {
    listContainers: ({ all }: { all: boolean }) =>
      Promise.resolve(all ? [{ Id: 'c1', Names: ['/web'], Image: 'nginx', Mounts }] : []),
  };
  expect(await engineOf(docker).containers(ctx)).toEqual([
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
  const found = await engineOf({ listContainers: () => Promise.resolve(listed) }).containers(ctx);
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
  const docker = {
    listContainers: () => Promise.resolve([...listed, { ...imitation('openebs-c'), State: 'running' }]),
  };
  const booked = await engineOf(docker).ownContainers(ctx);
  const runs = [...booked].map(([name, container]) => [name, container.volume, container.runs]);
  expect(runs).toEqual([
    ['openebs-a', 'of-a', true],
    ['openebs-b', 'of-b', true],
    ['openebs-c', 'of-c', false],
    ['openebs-d', 'of-d', true],
  ]);
});

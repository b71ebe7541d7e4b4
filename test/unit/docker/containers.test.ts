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

interface Exited {
  readonly error: string;
  readonly restart?: string;
  readonly volume?: string;
  /** Cannot be started at all. */
  readonly broken?: boolean;
}

/** Lets containers exit with these errors. Returns the names of those that are started again. */
async function startedOf(exited: Readonly<Record<string, Exited>>): Promise<string[]> {
  const docker = {
    listContainers: () =>
      Promise.resolve(
        Object.entries(exited).map(([name, { volume = 'db' }]) => ({
          Id: name,
          Names: [`/${name}`],
          Mounts: [{ Name: volume }],
        })),
      ),
    getContainer: (id: string) => ({
      inspect: () =>
        Promise.resolve({
          State: { Error: exited[id]?.error },
          HostConfig: { RestartPolicy: { Name: exited[id]?.restart ?? 'always' } },
        }),
      start: () =>
        exited[id]?.broken
          ? Promise.reject(Object.assign(new Error('no'), { statusCode: 500 }))
          : Promise.resolve(),
    }),
  };
  const { started, failed } = await engineOf(docker).restartAfterFailedMount(ctx, new Set(['db']));
  const broken = Object.keys(exited).filter((name) => exited[name]?.broken);
  expect(failed.map(({ container, volumes }) => [container, volumes])).toEqual(
    broken.map((name) => [name, ['db']]),
  );
  return [...started];
}

const id = 'a'.repeat(64);

it.each([
  'error while mounting volume /var/lib/docker/plugins/x: VolumeDriver.Mount: etcd is unavailable',
  'Post "http://%2Frun%2Fdocker%2Fplugins%2Fx%2Fopenebs.sock/VolumeDriver.Mount": EOF',
  'VolumeDriver.Get: still starting',
  'error looking up volume plugin openebs: plugin "openebs" not found',
  `OCI runtime create failed: lstat /var/lib/docker/plugins/x/propagated-mount/v1/data: no such file or directory`,
  `task ${id}: already exists`,
  'id already in use',
  `failed to create task for container: task ${id}: already exists: unknown`,
])('restarts a container whose start failed with "%s"', async (error) => {
  expect(await startedOf({ one: { error } })).toEqual(['one']);
});

it('does not restart containers that ended by themselves, have no restart policy, or do not use the given volumes', async () => {
  const error = 'error while mounting volume';
  expect(
    await startedOf({
      ended: { error: '' },
      wrong: { error: 'OCI runtime create failed: exec: "nothing": executable file not found' },
      once: { error, restart: 'no' },
      never: { error, restart: '' },
      other: { error, volume: 'other' },
      right: { error, restart: 'unless-stopped' },
    }),
  ).toEqual(['right']);
});

it('reports a container that cannot start, and starts the others', async () => {
  const error = 'error while mounting volume';
  expect(await startedOf({ broken: { error, broken: true }, well: { error } })).toEqual(['well']);
  expect(await startedOf({ broken: { error, broken: true } })).toEqual([]);
});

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

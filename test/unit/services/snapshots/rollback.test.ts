/**
 * The operation `rollback` on two hosts in memory. Host one stores `db`, host two stores `files`, and host
 * two asks.
 */
import { expect, it, vi } from 'vitest';
import { z } from 'zod';
import { LostDataError } from '../../../../src/dataplane/pools/pool.js';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { beginResize } from '../../../../src/operations/resize.js';
import { PREPARED, type RollbackRequest } from '../../../../src/services/snapshots/rollbacks.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { ReservedSpace } from '../../../../src/volumes/space/snapshot-space.js';
import type { Node } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const GIB = 2 ** 30;
const POLLING = { timeout: 20_000, interval: 5 };

/** Both volumes have the content `new`, and `old` in their snapshot `first`. */
async function start(): Promise<UndoCluster> {
  const cluster = await UndoCluster.start();
  await cluster.create('one', 'db', 'old');
  await cluster.create('two', 'files', 'old');
  await cluster.snapshot('first', 'db', 'files');
  for (const name of ['db', 'files']) await cluster.write(name, 'new');
  return cluster;
}

function begin(cluster: UndoCluster, request: Partial<RollbackRequest> = {}) {
  const usual = { volumes: ['db'], subject: 'db', snapshot: 'first', keepAs: 'kept', restart: true };
  return cluster.on('two', () => cluster.undo('two').rollbacks.begin(ctx, { ...usual, ...request }));
}

const rollBack = async (cluster: UndoCluster, request: Partial<RollbackRequest> = {}) =>
  cluster.ended(await begin(cluster, request));

const contents = (cluster: UndoCluster) =>
  Promise.all(['db', 'files'].map((name) => cluster.contentOf(name)));

/** Holds the next stop of a container. Resolves when that has begun, to the function that lets it end. */
function holdStop(cluster: UndoCluster): Promise<() => void> {
  return new Promise((begun) => {
    const end = Promise.withResolvers<undefined>();
    cluster.whileStopping = () => {
      begun(() => {
        end.resolve(undefined);
      });
      return end.promise;
    };
  });
}

it('keeps the replaced data as a snapshot, to which a second rollback returns', async () => {
  const cluster = await start();
  const { state, remarks } = await rollBack(cluster, { keepAs: undefined, restart: false });
  const [, kept = ''] = await cluster.snapshotsOf('db');
  expect(kept).toMatch(/^before-rollback-\d{8}-\d{6}$/);
  expect(state).toBe('succeeded');
  expect(remarks).toEqual([`the replaced data is kept as db@${kept}`]);
  expect(await contents(cluster)).toEqual(['old', 'new']);
  expect(await cluster.read('db')).toMatchObject({ replicas: [{ generation: 2 }], snapshots: { count: 2 } });
  expect(cluster.events.at(-1)).toMatchObject({ action: 'rollback', actorId: 'db@first' });
  await rollBack(cluster, { snapshot: kept });
  expect(await contents(cluster)).toEqual(['new', 'new']);
});

it('refuses a wrong request, and changes nothing', async () => {
  const cluster = await start();
  await cluster.snapshot('second', 'db');
  const before = await cluster.operations();
  await expect(begin(cluster, { volumes: ['db', 'files'], snapshot: 'second' })).rejects.toThrow(
    'volume files has no snapshot second',
  );
  await expect(begin(cluster, { volumes: ['other'] })).rejects.toMatchObject({ code: 'not_found' });
  await expect(begin(cluster, { snapshot: '../x' })).rejects.toMatchObject({ code: 'invalid_argument' });
  await expect(begin(cluster, { keepAs: 'second' })).rejects.toThrow('already has a snapshot second');
  await cluster.run('one', 'app', 'db', { HostConfig: { AutoRemove: true } });
  await expect(begin(cluster, { restart: false })).rejects.toThrow(
    'volume db is in use by app on host one: stop the containers first, or use --restart',
  );
  await expect(begin(cluster)).rejects.toThrow('container app on host one was started with --rm');
  expect(await cluster.operations()).toEqual(before);
  expect(cluster.actions).toEqual([]);
});

it.each<Node>(['one', 'two'])('restarts only the running users on host %s, in their order', async (node) => {
  const cluster = await start();
  for (const name of ['server', 'stopped', 'client']) await cluster.run(node, name, 'db');
  await cluster.run(node, 'neighbour', 'files');
  await cluster.stop('stopped');
  cluster.engines[node].containers.get('server')!.startedAt = new Date().toISOString();
  expect(await rollBack(cluster)).toMatchObject({ state: 'succeeded' });
  expect(cluster.actions).toEqual(['stop server', 'stop client', 'start client', 'start server']);
  expect(cluster.running()).toEqual(['server', 'client', 'neighbour']);
  expect(await contents(cluster)).toEqual(['old', 'new']);
  expect(cluster.hosts[node].leftFiles()).toEqual([]);
});

/**
 * Begins an operation on a host without a runner, so that it stays as the test changes it. Returns its ID.
 */
async function beginParent(cluster: UndoCluster): Promise<string> {
  const host = (await cluster.memory.get(ctx, keys.node('two')))!.value.replaceAll('"two"', '"three"');
  await cluster.memory.transact(ctx, { if: [], then: [{ put: keys.node('three'), value: host }] });
  await vi.waitUntil(() => cluster.plugin('one').deps.records.isOfCluster('three'), { timeout: 20_000 });
  const kind = { name: 'parent', parameters: z.null(), steps: [] };
  const request = { subject: 'shop', volumes: [], node: 'three', parameters: null };
  return (await cluster.plugin('two').operations.begin(ctx, kind, request)).id;
}

it.each([
  ['running', 'succeeded', 'old'],
  ['failed', 'failed', 'new'],
] as const)(
  'prepares while containers run, and switches only if the operation before it is %s',
  async (parent, state, content) => {
    const cluster = await start();
    await cluster.run('one', 'app', 'db');
    const operations = await cluster.on('two', (plugin) => Promise.resolve(plugin.operations));
    const id = await beginParent(cluster);
    const rollback = await begin(cluster, { restart: false, parent: { id, child: 'db', step: 'switch' } });
    await operations.awaitStep(ctx, { id: rollback.id, step: PREPARED });
    await cluster.stop('app');
    await operations.change(ctx, id, (now) => ({ ...now, step: 'switch', state: parent }));
    expect(await cluster.ended(rollback)).toMatchObject({ state });
    expect(await cluster.contentOf('db')).toBe(content);
  },
);

furtherTest(
  'does not advise --restart to the user of another operation, whose command has no such option',
  async () => {
    const cluster = await start();
    await cluster.run('one', 'app', 'db');
    const operations = await cluster.on('two', (plugin) => Promise.resolve(plugin.operations));
    const id = await beginParent(cluster);
    await operations.change(ctx, id, (now) => ({ ...now, step: 'switch' }));
    const rollback = await begin(cluster, { restart: false, parent: { id, child: 'db', step: 'switch' } });
    expect((await cluster.ended(rollback)).error).toMatch(/stop the containers first$/);
  },
);

it('lets no host stop containers for an operation that has not reserved their volume', async () => {
  const cluster = await start();
  await cluster.run('one', 'app', 'db');
  const route = { name: 'suspend-volume-users', action: 'stop', input: z.unknown(), output: z.unknown() };
  const stopping = cluster.undo('two').link.request(ctx, 'one', route, { operation: 'x', volumes: ['db'] });
  await expect(stopping).rejects.toThrow('has not reserved');
  expect(cluster.actions).toEqual([]);
});

it.each([
  [null, 'succeeded', 'old'],
  ['autoRemove', 'failed', 'new'],
] as const)(
  'handles a container that starts in the middle, with the blocker %s',
  async (blocker, state, content) => {
    const cluster = await start();
    await cluster.run('two', 'app', 'db');
    const stopping = holdStop(cluster);
    const operation = await begin(cluster);
    const endStop = await stopping;
    await cluster.run('two', 'late', 'db', { HostConfig: { AutoRemove: blocker === 'autoRemove' } });
    endStop();
    expect(await cluster.ended(operation)).toMatchObject({ state });
    expect(cluster.running()).toEqual(['app', 'late']);
    expect(await cluster.contentOf('db')).toEqual(content);
    expect(cluster.actions.includes('stop late')).toBe(blocker === null);
  },
);

it('joins a rollback that is running when its command is repeated, and refuses another one', async () => {
  const cluster = await start();
  await cluster.snapshot('second', 'db');
  await cluster.run('two', 'app', 'db');
  const stopping = holdStop(cluster);
  const first = await begin(cluster, { keepAs: undefined });
  const endStop = await stopping;
  expect((await begin(cluster, { keepAs: undefined })).id).toBe(first.id);
  await expect(begin(cluster, { snapshot: 'second' })).rejects.toThrow('volume db is busy with a rollback');
  endStop();
  await cluster.ended(first);
  expect(await cluster.snapshotsOf('db')).toHaveLength(3);
});

it('stops no container and changes no volume if one of them has lost its data', async () => {
  const cluster = await start();
  await cluster.run('two', 'app', 'db');
  cluster.world.backing.delete((await cluster.read('files'))!.id);
  const { state, error } = await rollBack(cluster, { volumes: ['db', 'files'] });
  expect(state).toBe('failed');
  expect(cluster.actions).toEqual([]);
  expect(await cluster.contentOf('db')).toBe('new');
  expect(error).toContain("cannot roll back volume files: the volume's data disk.img is missing");
});

it('refuses a container that starts while the data is replaced', async () => {
  const cluster = await start();
  cluster.hosts.one.atPoint = (point) => point === 'before rollback record';
  await begin(cluster);
  await cluster.plugin('one').died;
  await expect(cluster.run('two', 'late', 'db')).rejects.toThrow(
    'volume db is busy with a rollback on host one',
  );
});

it('starts a container whose stop outlasts a cancellation', async () => {
  const cluster = await start();
  await cluster.run('two', 'app', 'db');
  const stopping = holdStop(cluster);
  const operation = await begin(cluster);
  const endStop = await stopping;
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, operation.id));
  endStop();
  expect(await cluster.ended(operation)).toMatchObject({ state: 'canceled' });
  expect(cluster.actions).toEqual(['stop app', 'start app']);
  expect(cluster.running()).toEqual(['app']);
  expect(await cluster.contentOf('db')).toBe('new');
  expect(await cluster.snapshotsOf('db')).toEqual(['first']);
});

it('starts the containers when the host of the operation is lost and removed', async () => {
  const cluster = await start();
  await cluster.run('two', 'app', 'files');
  cluster.hosts.one.atPoint = (point) => point === 'after rollback: freeing the volumes';
  const operation = await begin(cluster, { volumes: ['db', 'files'] });
  await cluster.plugin('one').died;
  expect(cluster.running()).toEqual([]);
  await cluster.memory.transact(ctx, { if: [], then: [{ delete: keys.node('one') }] });
  await vi.waitUntil(() => !cluster.plugin('two').deps.records.isOfCluster('one'), POLLING);
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, operation.id));
  await expect.poll(() => cluster.running(), POLLING).toEqual(['app']);
});

it('reports a container that does not start, and retries only if a volume was the cause', async () => {
  const cluster = await start();
  const { startErrors } = cluster.engines.two;
  for (const name of ['app', 'broken']) await cluster.run('two', name, 'db');
  startErrors.set('app', 'error while mounting volume').set('broken', 'its port is taken');
  // Keeps the retries from being used up on a busy machine.
  cluster.hosts.two.atPoint = () => {
    if (cluster.actions.includes('start broken')) startErrors.delete('app');
    return false;
  };
  const { state, error } = await rollBack(cluster);
  expect(state).toBe('failed');
  expect(await cluster.contentOf('db')).toBe('old');
  expect(error).toMatch(
    /^the data is rolled back.*db@kept.*container app does not run.*retries.*"docker start broken"$/,
  );
  await expect.poll(() => cluster.running(), POLLING).toEqual(['app']);
  expect(cluster.actions.filter((action) => action === 'start broken')).toHaveLength(1);
});

it('takes the volume from a host that has been unavailable for long', async () => {
  const cluster = await start();
  await cluster.run('two', 'app', 'db');
  cluster.plugin('two').die();
  cluster.away.add('two');
  cluster.hosts.two.plane.world.devices.clear();
  const request = { volumes: ['db'], subject: 'db', snapshot: 'first', restart: false };
  const operation = await cluster.on('one', () => cluster.undo('one').rollbacks.begin(ctx, request));
  expect((await cluster.ended(operation)).error).toBe('');
  expect(await cluster.contentOf('db')).toBe('old');
});

it('keeps the size across a resize, and grows the older file system at its next mount', async () => {
  const cluster = await start();
  await cluster.ended(
    await cluster.on('one', (one) => beginResize(ctx, { ...one.deps, ...one }, 'db', '3G')),
  );
  const { id } = (await cluster.read('db'))!;
  const sizes = () => [cluster.world.backing.get(id)! / GIB, cluster.world.fileSystemBytes.get(id)! / GIB];
  await rollBack(cluster);
  expect(sizes()).toEqual([3, 1]);
  await cluster.run('one', 'app', 'db');
  expect(sizes()).toEqual([3, 3]);
  await rollBack(cluster, { snapshot: 'kept', keepAs: 'again' });
  expect(sizes()).toEqual([3, 3]);
  expect((await cluster.read('db'))?.replicas[0].fileSystemBytes).toBeUndefined();
});

it('formats a volume again that returns to a time before its first mount', async () => {
  const cluster = await UndoCluster.start();
  await cluster.on('one', ({ service }) => service.create(ctx, 'db', {}));
  await cluster.snapshot('first', 'db');
  await cluster.run('one', 'app', 'db');
  expect(await rollBack(cluster)).toMatchObject({ state: 'succeeded' });
  expect(cluster.running()).toEqual(['app']);
  expect(cluster.hosts.one.plane.effects.filter((one) => one.startsWith('mkfs')).length).toBe(2);
});

it.each([true, false])('claims the space of the new data until the end; canceled: %s', async (isCanceled) => {
  const cluster = await start();
  const release = vi.fn();
  vi.spyOn(cluster.hosts.one.plane.pool.claims, 'add').mockResolvedValueOnce({
    setCopied: vi.fn(),
    release,
  });
  await cluster.run('two', 'app', 'db');
  const stopping = holdStop(cluster);
  const operation = await begin(cluster);
  const endStop = await stopping;
  expect(release).not.toHaveBeenCalled();
  if (isCanceled) await cluster.on('two', ({ operations }) => operations.cancel(ctx, operation.id));
  endStop();
  await cluster.ended(operation);
  expect(release).toHaveBeenCalledOnce();
});

it('changes no volume and stops no container if one volume has no room, and cannot be exchanged', async () => {
  const cluster = await start();
  await cluster.run('one', 'app', 'db');
  cluster.hosts.two.plane.world.fullPool = true;
  vi.spyOn(cluster.hosts.two.plane.pool.snapshots, 'exchangeClaim').mockResolvedValue(null);
  const { state, error } = await rollBack(cluster, { volumes: ['db', 'files'] });
  expect(state).toBe('failed');
  expect(error).toEqual(expect.stringContaining('pool default'));
  expect(await contents(cluster)).toEqual(['new', 'new']);
  expect(cluster.actions).toEqual([]);
});

it.each([
  ['one', 'failed', 'new'],
  ['two', 'succeeded', 'old'],
] as const)(
  'after a failed switch on host %s, the rollback of two volumes has %s for both',
  async (node, state, content) => {
    const cluster = await start();
    await cluster.run('one', 'app', 'files');
    const { snapshots } = cluster.hosts[node].plane.pool;
    vi.spyOn(snapshots, 'rollBack').mockRejectedValueOnce(new AppError('no_space', 'pool default is full'));
    expect(await rollBack(cluster, { volumes: ['db', 'files'] })).toMatchObject({ state });
    expect(await contents(cluster)).toEqual([content, content]);
    expect(cluster.running()).toEqual(['app']);
  },
);

const steps = ['preparing the data', 'freeing the volumes', 'replacing the data', 'finishing'];
const ofContainers: FailPoint[] = [
  'before containers stop',
  'before rollback record',
  'before container start',
];

it.each<[Node, FailPoint]>(
  sampleOf([
    ...steps.map((step): [Node, FailPoint] => ['one', `after rollback: ${step}`]),
    ...ofContainers.flatMap((point): [Node, FailPoint][] => [
      ['one', point],
      ['two', point],
    ]),
  ]),
)(
  'rolls both volumes back once, and starts the containers, after host %s was killed %s',
  async (node, point) => {
    const cluster = await start();
    await cluster.run('one', 'app', 'db');
    await cluster.run('two', 'web', 'files');
    cluster.hosts[node].atPoint = (reached) => reached === point;
    const operation = await begin(cluster, { volumes: ['db', 'files'] });
    await cluster.restart(node);
    await cluster.ended(operation);
    await expect.poll(() => cluster.running(), POLLING).toEqual(['app', 'web']);
    expect(await contents(cluster)).toEqual(['old', 'old']);
    for (const name of ['db', 'files']) {
      const { id, replicas } = (await cluster.read(name))!;
      expect(cluster.world.snapshots.get(id)?.map(({ data }) => data.content)).toEqual(['old', 'new']);
      expect(replicas[0].generation).toBe(2);
    }
  },
);

/** The pools copy snapshots, and that of host one has no room for a third copy of `db`. */
async function startWithoutRoom(): Promise<UndoCluster> {
  const cluster = await start();
  for (const { plane } of Object.values(cluster.hosts)) plane.world.sharesBlocks = false;
  cluster.hosts.one.plane.world.fullPool = true;
  return cluster;
}

it('exchanges only a volume without room for a copy with its snapshot, says so, and can return', async () => {
  const cluster = await startWithoutRoom();
  const volumes = ['files', 'db'];
  expect(await rollBack(cluster, { volumes })).toMatchObject({
    state: 'succeeded',
    remarks: [
      expect.stringContaining(
        'no room for a copy, so db@first became the live data, and is no longer a snapshot',
      ) as string,
    ],
  });
  expect(await contents(cluster)).toEqual(['old', 'old']);
  expect(await cluster.snapshotsOf('db')).toEqual(['kept']);
  expect(await cluster.snapshotsOf('files')).toEqual(['first', 'kept']);
  await expect(begin(cluster, { keepAs: 'again' })).rejects.toThrow(
    /db@first no longer exists.*no room for a copy/,
  );
  await rollBack(cluster, { volumes, snapshot: 'kept', keepAs: 'second' });
  expect(await contents(cluster)).toEqual(['new', 'new']);
  await rollBack(cluster, { volumes, snapshot: 'second', keepAs: 'third' });
  expect(await contents(cluster)).toEqual(['old', 'old']);
});

it('also exchanges in a pool that shares blocks, if that cannot reserve the space to overwrite them', async () => {
  const cluster = await start();
  const { snapshotSpace } = cluster.plugin('one').deps;
  vi.spyOn(snapshotSpace, 'reserve').mockRejectedValue(new AppError('no_space', 'the pool is full'));
  expect(await rollBack(cluster)).toMatchObject({ state: 'succeeded' });
  expect(await cluster.contentOf('db')).toBe('old');
  expect(await cluster.snapshotsOf('db')).toEqual(['kept']);
});

it.each([
  ['exchanges', 4096, 'succeeded', 'old', 'kept'],
  ['refuses', 4095, 'failed', 'new', 'first'],
])(
  '%s if the volume would share 4096 bytes afterwards, and the pool can reserve %i',
  async (_, roomBytes, state, content, snapshot) => {
    const cluster = await start();
    const { pools, snapshotSpace } = cluster.plugin('one').deps;
    let held = 0;
    const room = stub<ReservedSpace>({ release: () => void (held -= 1) });
    vi.spyOn(pools.of('default').snapshots, 'exchangeClaim').mockResolvedValue(4096);
    vi.spyOn(snapshotSpace, 'reserve').mockImplementation((_ctx, { source }) => {
      // The first request is that for the copy.
      if (source === undefined || 'name' in source || source.allocatedBytes > roomBytes)
        return Promise.reject(new AppError('no_space', 'the pool is full'));
      held += 1;
      return Promise.resolve(room);
    });
    const heldAtSwitch: number[] = [];
    cluster.hosts.one.atPoint = (point) => {
      if (point === 'before rollback record') heldAtSwitch.push(held);
      return false;
    };
    expect(await rollBack(cluster)).toMatchObject({ state });
    expect(await cluster.contentOf('db')).toEqual(content);
    expect(await cluster.snapshotsOf('db')).toEqual([snapshot]);
    expect(heldAtSwitch).toEqual(state === 'succeeded' ? [1] : []);
    expect(held).toBe(0);
  },
);

it('keeps the snapshot if the copy fails for another reason than space', async () => {
  const cluster = await startWithoutRoom();
  cluster.hosts.one.plane.world.fullPool = false;
  const { snapshots } = cluster.hosts.one.plane.pool;
  vi.spyOn(snapshots, 'prepareRollBack').mockRejectedValue(
    new AppError('conflict', 'the snapshot is damaged'),
  );
  expect(await rollBack(cluster)).toMatchObject({ state: 'failed' });
  expect(await cluster.snapshotsOf('db')).toEqual(['first']);
});

it.each<FailPoint>(
  sampleOf([...steps.map((step): FailPoint => `after rollback: ${step}`), 'before rollback record']),
)('exchanges once, and reports it, after its host was killed %s', async (point) => {
  const cluster = await startWithoutRoom();
  cluster.hosts.one.atPoint = (reached) => reached === point;
  const operation = await begin(cluster);
  await cluster.restart('one');
  const { state, remarks } = await cluster.ended(operation);
  expect({ state, remarks }).toEqual({
    state: 'succeeded',
    remarks: [expect.stringContaining('db@first became') as string],
  });
  const { id, replicas } = (await cluster.read('db'))!;
  expect(await cluster.contentOf('db')).toBe('old');
  expect(cluster.world.snapshots.get(id)?.map(({ data }) => data.content)).toEqual(['new']);
  expect(replicas[0].generation).toBe(2);
});

furtherTest('grows the older file system after an exchange that a crash has interrupted', async () => {
  const cluster = await start();
  await cluster.ended(
    await cluster.on('one', (one) => beginResize(ctx, { ...one.deps, ...one }, 'db', '3G')),
  );
  Object.assign(cluster.world, { sharesBlocks: false, fullPool: true });
  cluster.hosts.one.atPoint = (point) => point === 'before rollback record';
  const operation = await begin(cluster);
  await cluster.restart('one');
  await cluster.ended(operation);
  expect((await cluster.read('db'))?.replicas[0].fileSystemBytes).toBe(GIB);
});

it.each([
  ['one', 'db'],
  ['two', 'files'],
] as const)(
  'repeats a switch that has failed on host %s after the data has changed',
  async (node, volume) => {
    const cluster = await start();
    const { snapshots } = cluster.hosts[node].plane.pool;
    const replace = snapshots.rollBack.bind(snapshots);
    vi.spyOn(snapshots, 'rollBack').mockImplementationOnce(async (...call) => {
      await replace(...call);
      throw new AppError('conflict', 'not recorded');
    });
    expect(await rollBack(cluster, { volumes: ['db', 'files'] })).toMatchObject({ state: 'succeeded' });
    expect((await cluster.read(volume))?.replicas).toMatchObject([{ generation: 2 }]);
  },
);

it.each(['one', 'two'] as const)('does not wait for data that host %s has lost', async (node) => {
  const cluster = await start();
  const { snapshots } = cluster.hosts[node].plane.pool;
  vi.spyOn(snapshots, 'prepareRollBack').mockRejectedValueOnce(new LostDataError('gone'));
  expect(await rollBack(cluster, { volumes: ['db', 'files'] })).toMatchObject({ state: 'failed' });
  expect(await contents(cluster)).toEqual(['new', 'new']);
});

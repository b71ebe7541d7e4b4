/** Clones on two hosts in memory. Host one stores the origin `db`. */
import { expect, it, vi } from 'vitest';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { unlessAborted } from '../../../../src/lib/sleep.js';
import { updateVolume } from '../../../../src/volumes/requests/update.js';
import type { Node } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';
import { sampleOf } from '../../../support/exhaustive.js';

const GIB = 2 ** 30;
const POLLING = { timeout: 20_000, interval: 5 };

/** `db` has the content `new`, and `old` in its snapshot `first`. */
async function start(options: Record<string, string> = {}): Promise<UndoCluster> {
  const cluster = await UndoCluster.start({ trashKeepMs: 3_600_000 });
  await cluster.create('one', 'db', 'old', options);
  await cluster.snapshot('first', 'db');
  await cluster.write('db', 'new');
  return cluster;
}

const create = (cluster: UndoCluster, options: Record<string, string>, node: Node = 'two', name = 'copy') =>
  cluster.on(node, ({ service }) => service.create(ctx, name, options));

const statusOf = async (cluster: UndoCluster) =>
  (await cluster.on('two', ({ service }) => service.get(ctx, 'copy'))).status;

const remove = (cluster: UndoCluster, name: string, now: boolean) =>
  cluster.on('one', ({ trashService }) => trashService.remove(ctx, name, { now }));

async function lastClone(cluster: UndoCluster) {
  return (await cluster.operations()).findLast(({ kind }) => kind === 'clone')!;
}

/**
 * Creates a clone on host two, whose create does not wait for the copy. Returns the function that lets the
 * copy go on.
 */
async function createSlowly(cluster: UndoCluster, from: string): Promise<() => void> {
  const { snapshots } = cluster.hosts.one.plane.pool;
  const clone = snapshots.clone.bind(snapshots);
  const [begun, end] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  snapshots.clone = async (caller, replica, source) => {
    begun.resolve(undefined);
    await unlessAborted(end.promise, caller.signal);
    await clone(caller, replica, source);
  };
  cluster.plugin('two').die();
  cluster.hosts.two.changed = { ...cluster.hosts.two.changed, mountTimeoutMs: 50 };
  await cluster.restart('two');
  await create(cluster, { from });
  await begun.promise;
  return () => {
    end.resolve(undefined);
  };
}

it.each<[Node, string, string]>([
  ['one', 'db', 'new'],
  ['two', 'db', 'new'],
  ['one', 'db@first', 'old'],
  ['two', 'db@first', 'old'],
])(
  'a create on host %s from %s gives a volume beside its origin with the content %s',
  async (node, from, content) => {
    const cluster = await start();
    await cluster.run('two', 'app', 'db');
    await create(cluster, { from }, node);
    expect(await cluster.read('copy')).toMatchObject({ status: 'ready', from, replicas: [{ node: 'one' }] });
    await cluster.run('two', 'reader', 'copy');
    expect(await cluster.contentOf('copy')).toEqual(content);
    expect(await cluster.snapshotsOf('db')).toEqual(['first']);
    expect(cluster.events.at(-1)).toMatchObject({ action: 'clone', actorId: from });
  },
);

it('takes from its origin what the data depends on, but not what costs space', async () => {
  const inherited = { fs: 'xfs', size: '2G', mkfs: '-s size=512', mount: 'noatime', uid: '7' };
  const cluster = await start({ ...inherited, autogrow: '9G', snapshots: 'daily:1', provision: 'thick' });
  await create(cluster, { from: 'db@first' });
  expect(await cluster.read('copy')).toMatchObject({
    fs: 'xfs',
    wantedBytes: 2 * GIB,
    sectorBytes: 512,
    mountOptions: ['noatime'],
    uid: 7,
    autogrowBytes: 0,
    snapshotSchedule: '',
    provision: 'thin',
  });
});

it('can be larger than its origin, and grows its file system at the first mount', async () => {
  const cluster = await start();
  await create(cluster, { from: 'db@first', size: '3G', fs: 'ext4', node: 'one' });
  await cluster.run('one', 'app', 'copy');
  expect(cluster.world.fileSystemBytes.get((await cluster.read('copy'))!.id)).toBe(3 * GIB);
});

it.each<[Record<string, string>, string]>([
  [{ from: 'other' }, 'option from: volume other does not exist'],
  [{ from: 'copy' }, 'option from: volume copy does not exist'],
  [{ from: 'db@second' }, 'volume db has no snapshot second'],
  [{ from: 'db@' }, 'option from: "db@" is not allowed'],
  [{ from: '../db' }, 'option from: "../db" is not allowed'],
  [{ from: 'db', fs: 'xfs' }, 'cannot be a clone of db: its fs is ext4, requested xfs'],
  [{ from: 'db', pool: 'fast' }, 'its pool is default, requested fast'],
  [{ from: 'db', size: '500M' }, 'that has 1 GiB, and a clone cannot be smaller'],
  [{ from: 'db', node: 'two' }, 'a clone is stored on the host of its origin, one'],
])('refuses %j, and leaves no volume', async (options, error) => {
  const cluster = await start();
  await expect(create(cluster, options)).rejects.toThrow(error);
  expect(await cluster.read('copy')).toBeNull();
  expect(cluster.world.backing.size).toBe(1);
});

it('does not hold the writers of its origin for long, but copies one that nobody uses', async () => {
  const cluster = await start({ size: '10G' });
  cluster.world.sharesBlocks = false;
  await cluster.run('one', 'app', 'db');
  await expect(create(cluster, { from: 'db' })).rejects.toThrow(
    /could not write for about 41s.*from=db@NAME/,
  );
  await cluster.stop('app');
  await create(cluster, { from: 'db' });
  expect(await cluster.contentOf('copy')).toBe('new');
});

it('refuses a schedule that would take no snapshot of the copied data, and leaves no volume', async () => {
  const cluster = await start({ size: '10G' });
  cluster.world.sharesBlocks = false;
  await expect(create(cluster, { from: 'db', snapshots: 'daily:7' })).rejects.toThrow(
    /would take no snapshot of volume copy.*Create it without the option snapshots/,
  );
  expect(await cluster.read('copy')).toBeNull();
  cluster.world.sharesBlocks = true;
  await create(cluster, { from: 'db', snapshots: 'daily:7' });
});

it('creates two clones of one volume at once', async () => {
  const cluster = await start();
  await Promise.all([
    create(cluster, { from: 'db' }, 'one', 'left'),
    create(cluster, { from: 'db' }, 'two', 'right'),
  ]);
  expect(await cluster.contentOf('left')).toBe('new');
  expect(await cluster.contentOf('right')).toBe('new');
});

it('accepts the same create again after its origin is gone and an option was updated', async () => {
  const cluster = await start();
  const options = { from: 'db@first', snapshots: 'daily:7' };
  await create(cluster, options);
  await cluster.write('copy', 'own');
  await remove(cluster, 'db', true);
  await cluster.on('one', ({ deps }) => updateVolume(ctx, deps, 'copy', { snapshots: 'hourly:2' }));
  await create(cluster, options);
  expect(await cluster.contentOf('copy')).toBe('own');
  expect(snapshotFields.of((await cluster.read('copy'))!).snapshotSchedule).toBe('hourly:2');
  await expect(create(cluster, { from: 'db@second' })).rejects.toThrow('already exists with other options');
});

it('answers Docker before a long copy has ended, and lets no container have the clone until then', async () => {
  const cluster = await start();
  const endCopy = await createSlowly(cluster, 'db');
  expect(await statusOf(cluster)).toMatchObject({
    state: 'creating',
    error: '',
    clone: expect.stringContaining('being copied from db') as string,
  });
  await expect(cluster.run('two', 'early', 'copy')).rejects.toThrow('volume copy has no data yet');
  const starting = cluster.run('one', 'app', 'copy');
  endCopy();
  await starting;
  expect(await cluster.contentOf('copy')).toBe('new');
});

it('gets its data although its origin moves to the trash in the middle', async () => {
  const cluster = await start();
  const endCopy = await createSlowly(cluster, 'db@first');
  await remove(cluster, 'db', false);
  endCopy();
  expect(await cluster.ended(await lastClone(cluster))).toMatchObject({ state: 'succeeded' });
  expect(await cluster.contentOf('copy')).toBe('old');
});

it.each(['purged', 'canceled'])(
  'stays without data, and says why, if its origin is %s in the middle',
  async (fault) => {
    const cluster = await start();
    const endCopy = await createSlowly(cluster, 'db');
    const operation = await lastClone(cluster);
    if (fault === 'purged') await remove(cluster, 'db', true).then(endCopy);
    else await cluster.on('two', ({ operations }) => operations.cancel(ctx, operation.id));
    await cluster.ended(operation);
    await cluster.on('one', ({ upkeep }) => upkeep.reconcile(ctx));
    const remedy = /cannot copy db: .*"docker volume rm copy"/;
    await expect.poll(async () => (await statusOf(cluster)).error, POLLING).toMatch(remedy);
    await expect(cluster.run('one', 'app', 'copy')).rejects.toThrow(remedy);
    expect(cluster.world.backing.has((await cluster.read('copy'))!.id)).toBe(false);
    await remove(cluster, 'copy', false);
    expect(await cluster.read('copy')).toBeNull();
  },
);

it.each([false, true])(
  'leaves nothing if it is removed in the middle; its copy ends all the same: %s',
  async (ends) => {
    const cluster = await start();
    const endCopy = await createSlowly(cluster, 'db');
    await remove(cluster, 'copy', false);
    if (ends) endCopy();
    expect(await cluster.ended(await lastClone(cluster))).toMatchObject({
      error: 'volume copy was removed meanwhile',
    });
    expect(cluster.world.backing.size).toBe(1);
    expect(await cluster.snapshotsOf('db')).toEqual(['first']);
  },
);

it.each<FailPoint>(
  sampleOf([
    'after clone: taking a snapshot',
    'after clone: copying the data',
    'after clone: finishing',
    'before snapshot commit',
    'after snapshot commit',
    'before markReady',
  ]),
)('gets its data after the plugin was killed %s', async (point) => {
  const cluster = await start();
  cluster.hosts.one.atPoint = (reached) => reached === point;
  const creating = create(cluster, { from: 'db' });
  await cluster.restart('one');
  await creating;
  await vi.waitUntil(
    async () => (await cluster.operations()).every(({ state }) => state !== 'running'),
    POLLING,
  );
  expect(await cluster.contentOf('copy')).toBe('new');
  expect(await cluster.snapshotsOf('db')).toEqual(['first']);
  expect(await lastClone(cluster)).toMatchObject({ state: 'succeeded' });
});

/** A volume in a pool without a host, through the real services of three hosts. */
import { beforeEach, expect, it, vi } from 'vitest';
import { beginResize } from '../../../src/operations/resize.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { Autogrow } from '../../../src/volumes/space/autogrow.js';
import type { Use } from '../../../src/volumes/space/volume-use.js';
import { FakeSharedPool, SHARED_POOL } from '../../fakes/shared-pool.js';
import { type Node, VolumeCluster } from '../../fakes/volume-cluster.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

const GIB = 2 ** 30;
const POLLING = { timeout: 20_000, interval: 10 };

const fullVolume: Use = {
  volume: 'db',
  pool: SHARED_POOL,
  sizeBytes: GIB,
  free: 0,
  balloon: 0,
  used: GIB,
  files: { used: 1, free: 1000 },
  stalledMs: 0,
  isPoolFull: false,
  isStoredHere: false,
  isBusy: false,
};

let pool: FakeSharedPool;
let cluster: VolumeCluster;

beforeEach(async () => {
  pool = new FakeSharedPool();
  cluster = await VolumeCluster.start((host, node) => {
    host.changed = { ...pool.connect(host.plane, node), trashKeepMs: node === 'three' ? 0 : 86_400_000 };
  });
  const options = { pool: SHARED_POOL, fs: 'xfs', autogrow: '10G' };
  await cluster.on('one', ({ service }) => service.create(ctx, 'db', options));
});

function mount(node: Node): Promise<string> {
  cluster.hosts[node].users = () => ['app'];
  return cluster.on(node, ({ service }) => service.mount(ctx, 'db', 'app'));
}

function unmount(node: Node): Promise<void> {
  cluster.hosts[node].users = () => [];
  return cluster.on(node, ({ service }) => service.unmount(ctx, 'db', 'app'));
}

const remove = (node: Node) => cluster.on(node, ({ service }) => service.remove(ctx, 'db'));
const check = (node: Node) => cluster.on(node, ({ upkeep }) => upkeep.reconcile(ctx));
const writers = () => pool.writers.map(({ host }) => host);
/** The sizes of the data and of its file system, in GiB. */
const sizes = () =>
  [...pool.world.backing.values(), ...pool.world.fileSystemBytes.values()].map((bytes) => bytes / GIB);

async function restore(node: Node): Promise<void> {
  await expect.poll(() => cluster.plugin(node).trashService.list(), POLLING).toHaveLength(1);
  await cluster.on(node, ({ trashService }) => trashService.restore(ctx, 'db'));
}

it('is created, used in turn, taken over, grown and removed, also without the host that has created it', async () => {
  expect((await cluster.read())?.replicas).toMatchObject([{ node: null, state: 'ready' }]);
  cluster.lose('one');
  await mount('three');
  await unmount('three');
  await mount('two');
  cluster.lose('two');
  await mount('three');
  expect(writers()).toEqual(['three']);

  await cluster.startPlugin('two');
  await check('two');
  expect(cluster.hosts.two.plane.world.devices.size).toBe(0);
  const { id } = await cluster.on('two', (plugin) =>
    beginResize(ctx, { ...plugin.deps, ...plugin }, 'db', '2G'),
  );
  await expect
    .poll(() => cluster.plugin('two').operations.get(ctx, id), POLLING)
    .toMatchObject({ state: 'succeeded' });
  expect(sizes()).toEqual([2, 2]);

  await unmount('three');
  await remove('three');
  await check('two');
  expect(pool.effects).toEqual([
    'one: createReplica',
    ...['three: fence', 'three: attach', 'three: detach'],
    ...['two: fence', 'two: attach'],
    ...['three: fence', 'three: attach', 'two: detach'],
    ...['two: growReplica', 'three: growDevice'],
    ...['three: detach', 'three: deleteReplica'],
  ]);
  expect(await cluster.keys()).toEqual([keys.operationResult(id)]);
  const onHosts = Object.values(cluster.hosts).flatMap(({ plane }) => plane.effects);
  expect(onHosts.filter((effect) => !/^(mkfs|mount|unmount|growMounted) /.test(effect))).toEqual([]);
});

it('gets no second writer if the fence of a takeover fails, and the next mount finds the volume free', async () => {
  await mount('two');
  cluster.lose('two');
  pool.canFence = false;
  await expect(mount('three')).rejects.toThrow('the pool cannot fence');
  expect(writers()).toEqual(['two']);
  expect(await cluster.keys()).not.toContain(keys.attachment((await cluster.read())!.id));
  pool.canFence = true;
  await mount('one');
  expect(writers()).toEqual(['one']);
});

it('is not removed before its unavailable user is fenced, even if the attachment is free by then', async () => {
  await mount('two');
  cluster.lose('two');
  pool.canFence = false;
  for (const node of ['three', 'one'] as const)
    await expect(remove(node)).rejects.toThrow('the pool cannot fence');
  expect(writers()).toEqual(['two']);
  pool.canFence = true;
  await remove('three');
  expect(pool.effects.slice(-2)).toEqual(['three: fence', 'three: deleteReplica']);
  expect(writers()).toEqual([]);
});

it('is mounted and released without asking its pool in each round', async () => {
  const asked = vi.spyOn(cluster.plugin('two').deps.pools.of(SHARED_POOL), 'sizeOf');
  await mount('two');
  await unmount('two');
  expect(asked).not.toHaveBeenCalled();
  expect((await cluster.read())?.replicas).toMatchObject([{ controller: 'two' }]);
});

it('does not keep the regular check waiting while its pool does not answer', async () => {
  const answer = Promise.withResolvers<undefined>();
  const asked = vi
    .spyOn(cluster.plugin('one').deps.pools.of(SHARED_POOL), 'maintain')
    .mockReturnValue(answer.promise);
  await check('one');
  await check('one');
  expect(asked).toHaveBeenCalledOnce();
  answer.resolve(undefined);
});

it.for(['sizeOf', 'maintain'] as const)('is mounted while a check waits for %s of its pool', async (call) => {
  const asked = vi.spyOn(cluster.plugin('one').deps.pools.of(SHARED_POOL), call);
  asked.mockReturnValueOnce(new Promise<never>(() => undefined));
  await check('one');
  await expect.poll(() => asked, POLLING).toHaveBeenCalledOnce();
  await mount('one');
  expect(writers()).toEqual(['one']);
  expect(cluster.plugin('one').work.problems.size).toBe(0);
});

it('is unmounted while a check waits for its pool, and the next check reports its problem', async () => {
  await mount('one');
  const { deps, work } = cluster.plugin('one');
  const asked = vi.spyOn(deps.pools.of(SHARED_POOL), 'maintain');
  asked.mockReturnValueOnce(new Promise<never>(() => undefined)).mockRejectedValue(new Error('it is full'));
  await check('one');
  await expect.poll(() => asked, POLLING).toHaveBeenCalledOnce();
  await unmount('one');
  expect(writers()).toEqual([]);
  await check('one');
  await expect.poll(() => work.problems.get('db')?.text, POLLING).toContain('it is full');
});

it('is not attached by a former user that starts with an outdated cache', async () => {
  await mount('two');
  cluster.lose('two');
  await mount('three');
  const { devices, mounts } = cluster.hosts.two.plane.world;
  for (const lostAtBoot of [devices, mounts]) lostAtBoot.clear();
  cluster.hosts.two.stateAway = true;
  await cluster.startPlugin('two');
  await expect(mount('two')).rejects.toThrow('etcd is unavailable');
  expect(writers()).toEqual(['three']);
});

it.each(['two', 'three'] as const)(
  'keeps its working device after a restore of records in which host %s had it',
  async (former) => {
    await mount(former);
    const { id } = (await cluster.read())!;
    const saved = await Promise.all(
      [keys.volume('db'), keys.attachment(id)].map(async (key) => ({
        put: key,
        value: (await cluster.memory.get(ctx, key))!.value,
      })),
    );
    await unmount(former);
    await mount('two');
    const { epoch } = (await cluster.read())!;
    const { length } = pool.effects;
    await cluster.memory.transact(ctx, { if: [], then: saved });
    await check('two');
    expect(await cluster.read()).toMatchObject({ epoch, lastUse: { node: 'two' } });
    await cluster.on('two', ({ service }) => service.mount(ctx, 'db', 'second'));
    expect(pool.effects.slice(length)).toEqual([]);
  },
);

it('is grown by its user for autogrow', async () => {
  cluster.lose('one');
  await mount('two');
  await cluster.on('two', ({ deps }) => {
    const use = { of: () => fullVolume };
    return new Autogrow({ pools: stub({}), node: 'two', records: deps.records, use: stub(use) }).check(ctx);
  });
  await check('two');
  expect(sizes()).toEqual([1.5, 1.5]);
});

it('stays in the trash for the TRASH_KEEP of the host that has removed it, and any host restores or purges it', async () => {
  const { id } = (await cluster.read())!;
  await remove('two');
  cluster.lose('two');
  await expect.poll(() => cluster.plugin('three').trashService.list(), POLLING).toHaveLength(1);
  await cluster.on('three', ({ trash }) => trash.tidy(ctx));
  await restore('one');
  await mount('three');
  await unmount('three');
  await remove('one');
  await expect.poll(() => cluster.plugin('three').trashService.list(), POLLING).toHaveLength(1);
  await cluster.on('three', ({ trashService }) => trashService.remove(ctx, id, { now: true }));
  expect(pool.world.backing.size).toBe(0);
  expect(pool.world.trash.size).toBe(0);
  expect(await cluster.keys()).toEqual([]);
});

it.each([
  ['one', 'three', 'three: trashReplica'],
  ['three', 'one', 'one: deleteReplica'],
] as const)(
  'goes to the trash or not as host %s has decided, also if host %s finishes the removal',
  async (first, second, effect) => {
    const known = cluster.plugin(first).deps.records;
    cluster.hosts[first].atPoint = (point) =>
      point === 'after record cache' && known.volume('db')?.replicas[0].state === 'deleting';
    void remove(first);
    await cluster.plugin(first).died;
    await remove(second);
    await cluster.on(second, ({ trash }) => trash.tidy(ctx));
    expect(pool.effects).toEqual(['one: createReplica', effect]);
  },
);

it('is purged for space only by a host that has etcd, because another one may be restoring it', async () => {
  await remove('one');
  const reclaim = (node: Node) =>
    cluster.on(node, ({ trash }) =>
      trash.reclaim(ctx, SHARED_POOL, { bytesOn: () => GIB, why: 'it is full' }),
    );
  cluster.hosts.one.stateAway = true;
  expect(await reclaim('one')).toBe(false);
  expect(await reclaim('two')).toBe(true);
});

it('shows its ID as in use without a target, so that no purge overtakes its restore', async () => {
  const { id } = (await cluster.read())!;
  const { records } = cluster.plugin('three').deps;
  const isUnused = async () => [await records.isGone(ctx, id), await records.trash.drop(ctx, id, null)];
  expect(await isUnused()).toEqual([false, false]);
  await remove('one');
  await restore('two');
  expect(await isUnused()).toEqual([false, false]);
  await remove('three');
  expect(await isUnused()).toEqual([true, true]);
});

it('is removed by another host if the first one dies, which then leaves the restored volume alone', async () => {
  // From this point on, the move to the trash needs no write to the records that could fail.
  const known = cluster.plugin('one').deps.records;
  cluster.hosts.one.atPoint = (point) =>
    point === 'after record cache' && known.volume('db')?.replicas[0].state === 'deleting';
  void remove('one');
  await cluster.plugin('one').died;
  cluster.hosts.one.atPoint = null;
  await remove('two');
  await restore('two');
  cluster.hosts.one.stateAway = true;
  await cluster.startPlugin('one');
  expect(cluster.plugin('one').deps.records.volume('db')?.status).toBe('removing');
  await cluster.on('one', ({ work }) => work.tryConverge('db', 20_000));
  expect(pool.effects).toEqual(['one: createReplica', 'two: trashReplica', 'two: restoreReplica']);
});

it('is not taken out of the trash by a former controller that has not heard of the removal yet', async () => {
  // Its cache gets no more changes, but calls from outside of its process still work.
  cluster.lose('one');
  cluster.hosts.two.atPoint = (point) => point === 'after trashReplica';
  void remove('two');
  await cluster.plugin('two').died;
  const { deps, work } = cluster.plugin('one');
  expect(deps.records.volume('db')?.status).toBe('ready');
  await work.converge(ctx, 'db');
  expect(pool.effects).toEqual(['one: createReplica', 'two: trashReplica']);
});

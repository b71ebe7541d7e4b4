/** Moves into and out of a pool that all hosts share, and the services of its volumes without their host. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { takeOverFromLostHosts } from '../../../../src/operations/lost-hosts.js';
import { rejectUnlessRoom } from '../../../../src/operations/populating/space.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { findOrphanedItems } from '../../../../src/volumes/upkeep/orphaned-items.js';
import { SharedMoveCluster } from '../../../fakes/services/moves/shared-move-cluster.js';
import { SHARED_POOL } from '../../../fakes/shared-pool.js';
import { type Node, NODES } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';
import { stub } from '../../../support/stub.js';
import { sampleOf } from '../../../support/exhaustive.js';

const POLLING = { timeout: 10_000, interval: 5 };
const INTO = { node: undefined, pool: SHARED_POOL };
const OUT = { node: 'one', pool: 'default' };

let cluster: SharedMoveCluster;
let id: string;

beforeEach(async () => {
  cluster = await SharedMoveCluster.start();
});

async function create(pool: string): Promise<void> {
  await cluster.create('one', 'db', 'first', { pool });
  id = (await cluster.read('db'))!.id;
}

/**
 * Waits until the volume is only in this place, according to the records and the pools, and no operation has
 * it.
 */
async function untilOnlyIn(pool: string): Promise<void> {
  const isShared = pool === SHARED_POOL;
  await vi.waitFor(async () => {
    const volume = await cluster.read('db');
    const replica = { node: isShared ? null : 'one', pool, state: 'ready' };
    expect(volume?.replicas).toMatchObject([replica]);
    expect(volume?.reservation).toBeUndefined();
    const parts = cluster.partsOf(id).filter((part) => !part.includes('@'));
    expect(parts).toEqual(isShared ? ['shared: data'] : ['one: data', 'one: target']);
    expect(await cluster.idKeysOf(id)).toEqual([isShared ? 'shared-volumes' : 'targets']);
  }, POLLING);
}

async function removeNode(node: Node, other: Node): Promise<void> {
  await cluster.memory.transact(ctx, { if: [], then: [{ delete: keys.node(node) }] });
  await cluster.on(other, ({ operations }) => operations.endAllOf(ctx, node));
  await vi.waitUntil(() => !cluster.plugin(other).deps.records.isOfCluster(node), POLLING);
}

function relieve(node: Node): Promise<string[]> {
  return cluster.on(node, ({ deps, operations, snapshots }) =>
    takeOverFromLostHosts(ctx, { ...deps, operations, kinds: [snapshots.kind] }),
  );
}

function orphansOn(node: Node): Promise<unknown[]> {
  const { deps } = cluster.plugin(node);
  const engine = { ...deps.engine, ownContainers: () => Promise.resolve(new Map()) };
  return findOrphanedItems(ctx, {
    ...deps,
    adoption: { explain: () => null },
    engine,
    roles: stub({ list: () => Promise.resolve([]) }),
  });
}

const POINTS: readonly FailPoint[] = [
  'after move: copying the data',
  'after move: copying the changes',
  'before move record',
  'after move: switching to the new location',
  'before cutover record',
  'after move: finishing',
];

describe.each([
  ['into', 'default', INTO],
  ['out of', SHARED_POOL, OUT],
])('a move %s the pool', (_way, from, request) => {
  beforeEach(() => create(from));

  it('takes the snapshots and the last writes along', async () => {
    await cluster.snapshot('old', 'db');
    await cluster.run('two', 'app', 'db');
    cluster.whileStopping = () => cluster.write('db', 'last words');
    expect(await cluster.move({ ...request, restart: true })).toMatchObject({
      state: 'succeeded',
      node: 'one',
    });
    await untilOnlyIn(request.pool);
    expect(cluster.partsOf(id).filter((part) => part.includes('@'))).toHaveLength(1);
    expect(await cluster.contentOf('db')).toBe('last words');
    expect(cluster.running()).toEqual(['app']);
  });

  it.each(sampleOf(POINTS))('goes on after a crash %s, whatever the other host tidies', async (point) => {
    cluster.hosts.one.atPoint = (reached) => reached === point;
    const move = await cluster.beginMove(request);
    await cluster.plugin('one').died;
    await cluster.tidy('two');
    for (const node of NODES) expect(await orphansOn(node)).toEqual([]);
    await cluster.restart('one');
    expect(await cluster.ended(move)).toMatchObject({ state: 'succeeded' });
    await untilOnlyIn(request.pool);
    expect(await cluster.contentOf('db')).toBe('first');
  });

  it('leaves nothing behind if it is canceled', async () => {
    await cluster.run('two', 'app', 'db');
    cluster.whileStopping = async () => {
      const move = (await cluster.operations()).at(-1)!;
      await cluster.on('two', ({ operations }) => operations.cancel(ctx, move.id));
    };
    expect(await cluster.move({ ...request, restart: true })).toMatchObject({ state: 'canceled' });
    await untilOnlyIn(from);
    expect(cluster.running()).toEqual(['app']);
  });

  it('returns if the new pool has lost what it had received', async () => {
    cluster.hosts.one.atPoint = (reached) => reached === 'before acceptReplica';
    const move = await cluster.beginMove(request);
    await cluster.plugin('one').died;
    for (const place of [null, 'one'] as const) cluster.worldOf(place).incoming.clear();
    await cluster.restart('one');
    expect((await cluster.ended(move)).error).toContain(`The volume returns to pool ${from}`);
    await untilOnlyIn(from);
    expect(await cluster.contentOf('db')).toBe('first');
  });

  it('corrects records from before it', async () => {
    const restore = await cluster.saveRecords();
    await cluster.move(request);
    await cluster.write('db', 'second');
    await restore();
    await vi.waitFor(async () => {
      await cluster.tidy('one');
      expect((await cluster.read('db'))?.replicas).toMatchObject([{ pool: request.pool }]);
    }, POLLING);
    await untilOnlyIn(request.pool);
    expect(await cluster.contentOf('db')).toBe('second');
  });

  it('is refused while its host cannot reach the pool', async () => {
    Object.assign(cluster.pool.world, { emptyPool: true, hasOwnDisk: true });
    await expect(cluster.beginMove(request)).rejects.toThrow('pool shared');
    expect(await cluster.operations()).toEqual([]);
  });
});

it.each([
  ['default', {}, { node: 'two', pool: SHARED_POOL }, 'leave the host out'],
  ['default', { provision: 'thick' }, INTO, 'provision=thick'],
  [SHARED_POOL, {}, { node: 'two' }, 'name another one with --pool'],
  [SHARED_POOL, {}, { node: 'two', pool: 'fast' }, 'host two has no pool fast'],
])('refuses a move from pool %s with %o to %o', async (pool, options, request, text) => {
  await cluster.create('one', 'db', 'first', { pool, ...options });
  await expect(cluster.beginMove(request)).rejects.toThrow(text);
  expect(await cluster.operations()).toEqual([]);
});

it('moves a volume out of the pool to the host that uses it', async () => {
  await create(SHARED_POOL);
  await cluster.run('one', 'app', 'db');
  await cluster.move({ node: undefined, pool: 'default', restart: true });
  await untilOnlyIn('default');
});

it.each<FailPoint>(['before move record', 'before acceptReplica'])(
  'keeps a volume in the pool if the host to which it moves is lost %s, and is removed',
  async (point) => {
    await create(SHARED_POOL);
    cluster.hosts.one.atPoint = (reached) => reached === point;
    await cluster.beginMove(OUT);
    await cluster.plugin('one').died;
    cluster.away.add('one');
    await removeNode('one', 'two');
    await cluster.tidy('two');
    await cluster.run('two', 'app', 'db');
    expect((await cluster.read('db'))?.replicas).toMatchObject([{ node: null, generation: 3 }]);
    expect(await cluster.contentOf('db')).toBe('first');
  },
);

it('lets another host accept a volume in the pool if its old host is lost after the switch', async () => {
  await create('default');
  cluster.hosts.one.atPoint = (reached) => reached === 'before acceptReplica';
  await cluster.beginMove(INTO);
  await cluster.plugin('one').died;
  cluster.away.add('one');
  await vi.waitUntil(async () => (await relieve('two')).length > 0, POLLING);
  await cluster.on('two', ({ upkeep }) => upkeep.reconcile(ctx));
  await cluster.run('two', 'app', 'db');
  expect(await cluster.contentOf('db')).toBe('first');
});

it('takes snapshots without the host that was lost in the middle of one', async () => {
  await create(SHARED_POOL);
  expect(await relieve('one')).toEqual([]);
  expect(await relieve('two')).toEqual([]);
  cluster.hosts.one.atPoint = (reached) => reached === 'before snapshot commit';
  const request = { volumes: ['db'], subject: 'db', kind: 'manual', name: 'lost' } as const;
  const lost = await cluster.on('two', ({ snapshots }) => snapshots.service.begin(ctx, request));
  await cluster.plugin('one').died;
  cluster.away.add('one');
  expect(await cluster.on('two', ({ snapshots }) => snapshots.service.list(ctx, 'db'))).toEqual([]);
  await cluster.on('two', ({ deps }) => deps.records.fetch(ctx, 'db'));
  expect(await relieve('two')).toEqual(['db']);
  expect(await cluster.ended(lost)).toMatchObject({ state: 'canceled' });
  const { id: next } = await cluster.on('two', ({ snapshots }) => snapshots.service.begin(ctx, request));
  expect(await cluster.ended({ ...lost, id: next })).toMatchObject({ state: 'succeeded' });
});

it('lets a lost host clean up its canceled operation when it returns, and control the volume that it still uses', async () => {
  await create(SHARED_POOL);
  await cluster.run('one', 'app', 'db');
  cluster.hosts.one.atPoint = (reached) => reached === 'after snapshot commit';
  const request = { volumes: ['db'], subject: 'db', kind: 'manual', name: 'lost' } as const;
  await cluster.on('one', ({ snapshots }) => snapshots.service.begin(ctx, request));
  await cluster.plugin('one').died;
  cluster.away.add('one');
  expect(await relieve('two')).toEqual(['db']);
  expect(cluster.partsOf(id)).toContain('shared: @lost');
  cluster.away.clear();
  await cluster.restart('one');
  await expect.poll(() => cluster.operations()).toMatchObject([{ state: 'canceled', ending: null }]);
  expect(cluster.partsOf(id)).toEqual(['shared: data']);
  expect(await relieve('two')).toEqual([]);
  expect(await relieve('one')).toEqual(['db']);
});

it('refuses to populate a volume with files that do not fit beside the snapshot of the former ones', async () => {
  await create(SHARED_POOL);
  const { deps } = cluster.plugin('one');
  vi.spyOn(deps.pools.of(SHARED_POOL), 'allocatedBytes').mockResolvedValue(2 ** 41);
  const checking = rejectUnlessRoom(ctx, deps, [{ name: 'db', bytes: 2 ** 41 }], 'give up');
  await expect(checking).rejects.toMatchObject({ code: 'no_space' });
});

it('counts the snapshot of a rollback that another host than the controller has run', async () => {
  await create(SHARED_POOL);
  await cluster.snapshot('old', 'db');
  const request = { volumes: ['db'], subject: 'db', snapshot: 'old', restart: false };
  await cluster.ended(await cluster.on('two', () => cluster.undo('two').rollbacks.begin(ctx, request)));
  await cluster.on('one', ({ snapshots }) => snapshots.summaries.check(ctx));
  await expect.poll(async () => snapshotFields.of((await cluster.read('db'))!).snapshots?.count).toBe(2);
});

it('moves and purges volumes of hosts without a question to the pool', async () => {
  await create('default');
  const away = vi.fn(() => Promise.reject(new AppError('unavailable', 'the pool is away')));
  for (const pool of cluster.pool.ofHosts)
    Object.assign(pool, { list: away, listTrash: away, listMoved: away, listIncoming: away });
  expect(await cluster.move()).toMatchObject({ state: 'succeeded' });
  await cluster.on('two', async ({ trash, trashService }) => {
    await trashService.remove(ctx, 'db', { now: true });
    await trash.hint('default', 1);
    await trash.tidy(ctx, 'host');
  });
  expect(away).not.toHaveBeenCalled();
});

/**
 * Moves on two hosts in memory under faults: crashes, lost hosts, older records, and a start from an old
 * cache.
 */
import { beforeEach, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { findOrphanedItems } from '../../../../src/volumes/upkeep/orphaned-items.js';
import { MoveCluster } from '../../../fakes/services/moves/move-cluster.js';
import type { Node } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const POLLING = { timeout: 20_000, interval: 5 };
const MOVED = ['two: data', 'two: target'];
const STAYED = ['one: data', 'one: target'];

let cluster: MoveCluster;
let id: string;

beforeEach(async () => {
  cluster = await MoveCluster.start();
  await cluster.create('one', 'db', 'first');
  id = (await cluster.read('db'))!.id;
});

/** Begins a move, and resolves when the plugin of a host has died at this point. */
async function moveUntil(node: Node, point: FailPoint, restart = false): Promise<OperationRecord> {
  cluster.hosts[node].atPoint = (reached) => reached === point;
  const move = await cluster.beginMove({ restart }, node === 'one' ? 'two' : 'one');
  await cluster.plugin(node).died;
  return move;
}

async function restart(node: Node): Promise<void> {
  cluster.away.delete(node);
  await cluster.restart(node);
  await cluster.tidy(node);
}

/**
 * Waits until the volume is only on this host, according to the records and the disks, and no operation has
 * it.
 */
async function untilOnlyOn(node: Node): Promise<void> {
  await vi.waitFor(async () => {
    const volume = await cluster.read('db');
    expect(volume?.replicas).toMatchObject([{ node, state: 'ready' }]);
    expect(volume?.reservation).toBeUndefined();
    expect(cluster.partsOf(id)).toEqual(node === 'one' ? STAYED : MOVED);
  }, POLLING);
}

function removeNode(node: Node): Promise<unknown> {
  return cluster.memory.transact(ctx, { if: [], then: [{ delete: keys.node(node) }] });
}

function lose(node: Node): void {
  cluster.plugin(node).die();
  cluster.away.add(node);
}

const OLD_HOST_POINTS: readonly FailPoint[] = [
  'before move: copying the data',
  'after move: copying the data',
  'after move: freeing the volume',
  'after move: copying the changes',
  'before move: switching to the new location',
  'before move record',
  'after move: switching to the new location',
];

const NEW_HOST_POINTS: readonly FailPoint[] = [
  'before acceptReplica',
  'before cutover record',
  'after acceptReplica',
  'before move: finishing',
  'after move: finishing',
  'before operation end',
];

it.each(
  sampleOf([
    ...OLD_HOST_POINTS.map((point) => ['one', point] as const),
    ...NEW_HOST_POINTS.map((point) => ['two', point] as const),
  ]),
)('goes on with all writes after a crash of host %s %s', async (node, point) => {
  await cluster.run(node === 'one' ? 'two' : 'one', 'app', 'db');
  cluster.whileStopping = () => cluster.write('db', 'last words');
  const move = await moveUntil(node, point, true);
  await restart(node);
  expect(await cluster.ended(move)).toMatchObject({ state: 'succeeded' });
  await untilOnlyOn('two');
  expect(await cluster.contentOf('db')).toBe('last words');
  expect(cluster.running()).toEqual(['app']);
});

it('repeats its last pass after a restart, because the host may have mounted the volume from an old cache', async () => {
  const move = await moveUntil('one', 'before move: switching to the new location');
  await cluster.write('db', 'written without etcd');
  await restart('one');
  await cluster.ended(move);
  await untilOnlyOn('two');
  expect(await cluster.contentOf('db')).toBe('written without etcd');
});

it.each<[string, FailPoint]>([
  ['marked', 'before move record'],
  ['deleted', 'after never'],
])(
  'the old host mounts no %s data after a start from an old cache, and keeps no target',
  async (_state, point) => {
    const host = cluster.hosts.one;
    const oldCache = host.savedCache;
    host.atPoint = (reached) => reached === point;
    const move = await cluster.beginMove();
    await Promise.race([cluster.plugin('one').died, cluster.ended(move)]);
    cluster.plugin('one').die();
    host.atPoint = null;
    host.stateAway = true;
    host.savedCache = oldCache;
    await cluster.restart('one');
    expect(cluster.plugin('one').deps.records.volume('db')?.replicas).toMatchObject([{ node: 'one' }]);
    await expect(cluster.run('one', 'app', 'db')).rejects.toMatchObject({ cause: { code: 'unavailable' } });
    expect(cluster.partsOf(id)).not.toContain('one: target');
    host.stateAway = false;
    await untilOnlyOn('two');
  },
);

it('gives up and starts the containers if the new host is lost while they are stopped', async () => {
  await cluster.run('one', 'app', 'db');
  cluster.whileStopping = () => {
    lose('two');
    return Promise.resolve();
  };
  const { state, error } = await cluster.ended(await cluster.beginMove({ restart: true }, 'one'));
  expect(state).toBe('failed');
  expect(error).toEqual(expect.stringContaining('host two is unavailable, so volume db stays'));
  expect(cluster.running()).toEqual(['app']);
  expect(cluster.partsOf(id)).toEqual([...STAYED, 'two: received']);
  await restart('two');
  await untilOnlyOn('one');
});

it.each<[FailPoint, boolean]>([
  ['before move: copying the data', false],
  ['before move: copying the data', true],
  ['before move: switching to the new location', false],
])('gives up if the new host is lost %s, with --restart: %s', async (point, mayRestart) => {
  const move = await moveUntil('one', point, mayRestart);
  lose('two');
  await restart('one');
  expect((await cluster.ended(move)).error).toContain('host two is unavailable, so volume db stays');
  await cluster.run('one', 'app', 'db');
});

it('gives up and starts the containers if the last pass keeps failing while both hosts are alive', async () => {
  const host = cluster.hosts.one;
  host.changed = { ...host.changed, failoverAfterMs: 1 };
  cluster.plugin('one').die();
  await restart('one');
  await cluster.run('one', 'app', 'db');
  cluster.beforeCall = (route) => {
    if (route === 'replica-offer' && cluster.running().length === 0)
      throw new AppError('unavailable', 'a bad sector');
  };
  const { error } = await cluster.move({ restart: true });
  expect(error).toMatch(/^the move keeps failing, so volume db stays where it is: .*a bad sector/);
  expect(cluster.running()).toEqual(['app']);
  await untilOnlyOn('one');
});

it('returns with its containers if the new host has lost what it had received', async () => {
  await cluster.run('one', 'app', 'db');
  const move = await moveUntil('two', 'before acceptReplica', true);
  cluster.worldOf('two').incoming.clear();
  await restart('two');
  expect((await cluster.ended(move)).error).toContain('The volume returns to pool default of host one');
  await untilOnlyOn('one');
  expect(await cluster.contentOf('db')).toBe('first');
  expect(cluster.running()).toEqual(['app']);
});

furtherTest('returns if the new pool keeps failing', async () => {
  await moveUntil('two', 'before acceptReplica');
  const host = cluster.hosts.two;
  host.changed = { ...host.changed, failoverAfterMs: 1 };
  host.plane.pool.transfers.adopt = () => Promise.reject(new AppError('unavailable', 'the disk is dead'));
  await restart('two');
  await untilOnlyOn('one');
  expect(await cluster.contentOf('db')).toBe('first');
});

it('cannot be removed while the old host, which is away, has the only copy', async () => {
  const move = await moveUntil('two', 'before acceptReplica');
  const { operations } = cluster.plugin('one');
  await vi.waitUntil(async () => (await operations.get(ctx, move.id)).node === 'two', POLLING);
  lose('one');
  cluster.worldOf('two').incoming.clear();
  await restart('two');
  expect((await cluster.ended(move)).state).toBe('failed');
  const { records } = cluster.plugin('two').deps;
  await expect(records.markRemoving(ctx, { name: 'db', id })).rejects.toThrow('is between two places');
  await restart('one');
  await untilOnlyOn('one');
  expect(await cluster.contentOf('db')).toBe('first');
});

it('keeps the old data while the new host is unavailable, and reports it when that host is removed', async () => {
  await moveUntil('one', 'before move record');
  // The old host cannot look at its marks until the new one is lost.
  const marks = vi.spyOn(cluster.hosts.one.plane.pool, 'listMoved').mockResolvedValue([]);
  await restart('one');
  await vi.waitUntil(() => cluster.partsOf(id).includes('two: target'), POLLING);
  lose('two');
  marks.mockRestore();
  const { deps } = cluster.plugin('one');
  const engine = { ...deps.engine, ownContainers: () => Promise.resolve(new Map()) };
  const report = () =>
    findOrphanedItems(ctx, {
      ...deps,
      adoption: { explain: () => null },
      engine,
      roles: stub({ list: () => Promise.resolve([]) }),
    });
  await cluster.tidy('one');
  expect(cluster.partsOf(id)).toEqual(['one: marked', ...MOVED]);
  expect(await report()).toEqual([]);
  await removeNode('two');
  await vi.waitUntil(() => !deps.records.isOfCluster('two'), POLLING);
  cluster.away.clear();
  await cluster.tidy('one');
  expect((await report()).map(({ what }) => what)).toEqual([
    expect.stringContaining(`/moved-${id}-2-default@two`),
  ]);
});

it('keeps the old data while the new host reports that it has lost the volume', async () => {
  await moveUntil('one', 'before move record');
  const marks = vi.spyOn(cluster.hosts.one.plane.pool, 'listMoved').mockResolvedValue([]);
  await restart('one');
  await vi.waitUntil(() => cluster.partsOf(id).includes('two: target'), POLLING);
  const report = vi
    .spyOn(cluster.plugin('one').deps.records, 'reportedProblem')
    .mockResolvedValue({ node: 'two', problem: 'disk.img is missing', isLost: true });
  marks.mockRestore();
  await vi.waitUntil(async () => (await cluster.read('db'))?.replicas[0].state === 'ready', POLLING);
  await cluster.tidy('one');
  expect(cluster.partsOf(id)).toEqual(['one: marked', ...MOVED]);
  report.mockRestore();
  await cluster.tidy('one');
  expect(cluster.partsOf(id)).toEqual(MOVED);
});

it('fails at once if it is repeated while older records have forgotten the mark', async () => {
  const restore = await cluster.saveRecords();
  await moveUntil('one', 'before move record');
  await restore();
  cluster.beforeCall = (route) => {
    if (route === 'settle-move') throw new AppError('unavailable', 'a host does not answer');
  };
  await cluster.restart('one');
  expect((await cluster.move()).error).toContain('its data here may be outdated');
  cluster.beforeCall = null;
  await cluster.tidy('one');
  expect((await cluster.move()).state).toBe('succeeded');
});

it('stays if the new host is removed between the mark and the switch', async () => {
  const move = await moveUntil('one', 'before move record');
  await removeNode('two');
  await cluster.restart('one');
  expect((await cluster.ended(move)).error).toContain('host two was removed from the cluster');
  await untilOnlyOn('one');
  await cluster.run('one', 'app', 'db');
});

it('is taken back if the new host is removed before it has accepted the data, and that host cannot claim it later', async () => {
  await moveUntil('two', 'before cutover record');
  await removeNode('two');
  await vi.waitUntil(() => !cluster.plugin('one').deps.records.isOfCluster('two'), POLLING);
  await cluster.tidy('one');
  await cluster.run('one', 'app', 'db');
  expect(await cluster.contentOf('db')).toBe('first');
  await restart('two');
  expect((await cluster.read('db'))?.replicas).toMatchObject([{ node: 'one', generation: 3 }]);
});

it('can be used if the old host is lost right after the switch, which deletes its data when it is back', async () => {
  const move = await moveUntil('one', 'after move: switching to the new location');
  await vi.waitFor(() => {
    expect(cluster.plugin('two').deps.records.volume('db')?.reservation?.hold).toBe('none');
  }, POLLING);
  await cluster.run('two', 'app', 'db');
  expect(cluster.partsOf(id)).toEqual(['one: marked', ...MOVED]);
  await restart('one');
  await cluster.ended(move);
  await untilOnlyOn('two');
});

it('corrects records from before the move, also while the old host is unavailable', async () => {
  const restore = await cluster.saveRecords();
  await cluster.move();
  await cluster.run('two', 'app', 'db');
  await cluster.write('db', 'second');
  cluster.plugin('one').die();
  await restore();
  await untilOnlyOn('two');
  await restart('one');
  await cluster.stop('app');
  await cluster.run('one', 'other', 'db');
  expect(await cluster.contentOf('db')).toBe('second');
  expect(cluster.partsOf(id)).toEqual(MOVED);
});

it.each(sampleOf(OLD_HOST_POINTS))('keeps later writes if the records return to %s', async (point) => {
  const move = await moveUntil('one', point, true);
  const restore = await cluster.saveRecords();
  await restart('one');
  await cluster.ended(move);
  await cluster.write('db', 'second');
  await restore();
  await cluster.ended(move);
  await untilOnlyOn('two');
  expect(await cluster.contentOf('db')).toBe('second');
});

furtherTest(
  'returns to the first host with the highest generation if the records are from between two moves',
  async () => {
    await cluster.move();
    const restore = await cluster.saveRecords();
    await cluster.move({ node: 'one' });
    await cluster.write('db', 'third');
    await restore();
    await untilOnlyOn('one');
    expect(await cluster.contentOf('db')).toBe('third');
  },
);

it('removes the mark if older records forget a move whose data nobody has accepted', async () => {
  const restore = await cluster.saveRecords();
  await moveUntil('one', 'before move record');
  await restore();
  await restart('one');
  await untilOnlyOn('one');
  await cluster.run('one', 'app', 'db');
  expect(await cluster.contentOf('db')).toBe('first');
});

it('serves no marked data with older records while the new host, which has later writes, is unavailable', async () => {
  const restore = await cluster.saveRecords();
  await moveUntil('one', 'after move: switching to the new location');
  await vi.waitUntil(() => cluster.partsOf(id).includes('two: target'), POLLING);
  await cluster.write('db', 'second');
  cluster.plugin('two').die();
  await restore();
  await cluster.restart('one');
  await expect(cluster.tidy('one')).rejects.toThrow('cannot reach host two');
  await expect(cluster.run('one', 'app', 'db')).rejects.toThrow('its data here may be outdated');
  await restart('two');
  await cluster.tidy('one');
  await untilOnlyOn('two');
  expect(await cluster.contentOf('db')).toBe('second');
});

it('is not claimed by a copy of its disk on another host', async () => {
  const { cutovers, backing } = cluster.worldOf('two');
  backing.set(id, 2 ** 30);
  cutovers.set(id, { node: 'three', generation: 5 });
  await cluster.tidy('two');
  expect((await cluster.read('db'))?.replicas).toMatchObject([{ node: 'one' }]);
});

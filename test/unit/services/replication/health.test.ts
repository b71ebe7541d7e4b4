/** What users are told about the pool, and what the watch changes between commands. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import * as recurring from '../../../../src/lib/recurring.js';
import type { CephState } from '../../../../src/services/replication/ceph/state.js';
import { type PoolView, viewOf } from '../../../../src/services/replication/health.js';
import { PoolWatch } from '../../../../src/services/replication/watch.js';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import { FOUR, ModelPool, THREE } from '../../../fakes/services/replication/model-pool.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import type { ChangeDeps } from '../../../../src/services/replication/changes/change.js';

type Arrange = (model: ModelPool) => unknown;

const says =
  (distort: (state: CephState) => Partial<CephState>): Arrange =>
  (model) =>
    (model.distort = distort);
const withGroup = (holders: number[] | null, ...states: string[]) =>
  says(({ groups }) => ({ groups: [...groups!, { ...groups![0]!, holders, states }] }));

async function viewAfter(arrange: Arrange, nodes = THREE): Promise<PoolView> {
  const model = await ModelPool.on(nodes);
  arrange(model);
  return viewOf(await model.observe(), {
    isRegistered: model.registered !== null,
    change: null,
    promisedBytes: 0,
  });
}

afterEach(() => {
  vi.restoreAllMocks();
});

it.each<[string, string[], Arrange, number | null, string[]]>([
  ['all works', THREE, () => undefined, 3, ['one', 'three', 'two']],
  ['a disk is down', THREE, (model) => model.stop('two', 'osd'), 2, ['two']],
  ['a monitor is down', THREE, (model) => model.stop('two', 'mon'), 3, ['two']],
  ['one of four monitors is down', FOUR, (model) => model.stop('two', 'mon'), 3, ['two']],
  ['one group has a single copy', THREE, withGroup([0]), 1, []],
  ['one group has not agreed yet', THREE, withGroup(null), null, []],
  ['no manager answers', THREE, says(() => ({ groups: null })), null, []],
  ['Ceph is down', THREE, (model) => model.lose('two', 'three'), null, []],
])('says how many copies exist, and who may stop, if %s', async (_name, nodes, arrange, copies, mayStop) => {
  const view = await viewAfter(arrange, nodes);
  const isSafe = mayStop.length === nodes.length;
  expect(view).toMatchObject({ copies, survivesOneMore: isSafe });
  expect(view.members.filter((one) => one.mayStop).map(({ host }) => host)).toEqual(mayStop);
  expect(view.summary.includes('may be rebooted')).toBe(isSafe);
  expect(view.findings.map(({ level }) => level)).toEqual(isSafe ? [] : ['wrong']);
});

it.each([
  [['two'], /^wait/],
  [['two', 'three'], /host rm --force/],
])('advises removing hosts of a pool that is down only if most are silent: %o', async (silent, todo) => {
  const model = await ModelPool.on(THREE);
  for (const node of silent) model.ceph.host(node).isUp = false;
  const facts = { isRegistered: true, change: null, promisedBytes: 0 };
  const { findings } = viewOf({ ...(await model.observe()), ceph: null }, facts);
  expect(findings.map((finding) => finding.todo)).toEqual([expect.stringMatching(todo)]);
});

it.each<[string, Arrange, RegExp]>([
  ['a silent host', ({ ceph }) => (ceph.host('two').isUp = false), /host two does not answer.*host rm two/],
  [
    'the loss of the host with the manager',
    (model) => {
      model.ceph.host('two').isUp = false;
      model.distort = () => ({ groups: null });
    },
    /has at most 2 of 3 copies: host two does not answer/,
  ],
  ['a removed host', (model) => model.lose('two'), /host two was removed.*pool repair/],
  ['a host outside the cluster', ({ nodes }) => nodes.delete('two'), /host two is not in the cluster/],
  [
    'lost files',
    ({ ceph }) => (ceph.host('two').copy = null),
    /host two has lost its files.*pool add safe two/,
  ],
  ['a new address', ({ ceph }) => (ceph.host('two').address = '10.1.1.1'), /host two has the new address/],
  ['a broken manager', (model) => model.stop('two', 'mgr'), /the manager of host two/],
  ['an interrupted creation', (model) => (model.registered = null), /takes no volumes/],
  ['a full pool', says(() => ({ isFull: true })), /is full/],
  [
    'one nearly full disk',
    says(({ osds }) => ({ osds: osds.map((one) => ({ ...one, usedBytes: one.id === 1 ? 2.8 * GIB : 0 })) })),
    /is nearly full: 77 %/,
  ],
  ['no room to heal', withGroup([0, 1, 2], 'backfill_toofull'), /no room to heal/],
  ['damaged blocks', says(() => ({ checks: { PG_DAMAGED: '' } })), /damaged blocks/],
  ['writes that no host has', says(() => ({ checks: { OBJECT_UNFOUND: '' } })), /only a missing host has/],
  ['a failing disk', says(() => ({ checks: { OSD_TOO_MANY_REPAIRS: '' } })), /wrong data/],
  [
    'writes with one copy',
    says(() => ({ copiesForWrite: 1, groups: [{ id: '1.0', states: [], holders: [0], bytesToCopy: 0 }] })),
    /one broken disk loses them/,
  ],
])('reports %s', async (_name, arrange, text) => {
  const { findings } = await viewAfter(arrange);
  expect(findings.map(({ meanwhile, todo, what }) => `${what}. ${todo}. ${meanwhile}`)).toEqual([
    expect.stringMatching(text),
  ]);
});

describe('the watch', () => {
  function watchOf(model: ModelPool, node = 'one'): PoolWatch {
    const liveness = stub<ChangeDeps['liveness']>({
      unavailableMs: (other) => (model.ceph.host(other).isUp ? 0 : 1000),
      isStopped: () => false,
    });
    return new PoolWatch(ctx, {
      ...model.deps,
      node,
      liveness,
      etcdHosts: () => THREE,
      isBeingTakenDown: () => false,
    });
  }

  async function checkOnce(model: ModelPool, node = 'one'): Promise<void> {
    const loop = vi.spyOn(recurring, 'runRecurring').mockResolvedValue();
    watchOf(model, node).wake();
    await loop.mock.lastCall![1].run();
  }

  it('demands two copies for each write again as soon as a second one is complete', async () => {
    const model = await ModelPool.on(THREE);
    model.ceph.copiesForWrite = 1;
    for (const holders of [null, [0]]) {
      withGroup(holders)(model);
      await checkOnce(model);
      expect(model.ceph.copiesForWrite).toBe(1);
    }
    withGroup([0, 1])(model);
    await checkOnce(model);
    expect(model.ceph.copiesForWrite).toBe(2);
  });

  it('gives a disk that is up its data again, but not while its host leaves', async () => {
    const model = await ModelPool.on(FOUR);
    const osdOf = (node: string) => model.ceph.osds.find(({ uuid }) => uuid === model.copyOf(node).osdUuid)!;
    for (const node of ['two', 'three']) osdOf(node).isIn = false;
    model.stop('three', 'osd');
    model.others = [stub<OperationRecord>({ kind: 'pool reduction' })];
    await checkOnce(model, 'four');
    expect(osdOf('two').isIn).toBe(false);
    model.others = [stub<OperationRecord>({ kind: 'backup' })];
    await checkOnce(model, 'one');
    expect(osdOf('two').isIn, 'only the first member acts').toBe(false);
    model.ceph.host('four').isUp = false;
    await checkOnce(model, 'one');
    expect([osdOf('two').isIn, osdOf('three').isIn]).toEqual([true, false]);
  });

  it('advises to delete the copy of this host only if the pool does not use it', async () => {
    const model = await ModelPool.on(THREE);
    const own = await model.fileOf('one');
    const countFor = async (file: typeof own) => {
      model.ownFile = file;
      return (await watchOf(model).report()).findings.length;
    };
    expect(await countFor(own)).toBe(0);
    expect(await countFor({ ...own, osdUuid: 'a new one', daemons: {} })).toBe(0);
    expect(await countFor({ ...own, osdUuid: 'a former one' })).toBe(1);
    expect(await countFor({ ...own, pool: { ...own.pool, fsid: 'another' } })).toBe(1);
    expect(await countFor(await model.fileOf('two'))).toBe(1);
    model.lose('two', 'three');
    expect(await countFor(own)).toBe(0);
  });
});

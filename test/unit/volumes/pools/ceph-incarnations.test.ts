/** The two sides of a cluster after `cluster recover`, which both reach its Ceph. */
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Access, DeviceSpec } from '../../../../src/dataplane/access/access.js';
import type { Ceph } from '../../../../src/dataplane/pools/ceph/client/ceph.js';
import { Ownership } from '../../../../src/dataplane/pools/ceph/client/ownership.js';
import { AppError } from '../../../../src/errors.js';
import { CephIncarnations } from '../../../../src/volumes/pools/ceph-incarnations.js';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { CEPH_POOL, createRadosObjects, ctx } from '../../../fakes/rbd.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const REFUSAL = /another host has recovered this cluster.*pool create \w+" again, with --force/;

let rados: Pick<Ceph, 'run'> & { objects: Map<string, string> };
let mark: Ownership;

beforeEach(() => {
  rados = createRadosObjects();
  mark = new Ownership(rados, CEPH_POOL);
});

const sideOf = (incarnation: number, recovery = 'first', cluster = 'ours') => ({
  cluster,
  incarnation,
  recovery: incarnation > 0 ? recovery : undefined,
});
const marked = () => Number(rados.objects.get('openebs.incarnation.ours'));

function startHost(incarnation: number, recovery = 'first', cluster = 'ours') {
  const life = new AbortController();
  onTestFinished(() => {
    life.abort();
  });
  const listeners: ((changed: string[]) => void)[] = [];
  const state = { incarnation, recovery, isOtherAlive: true, reachesCeph: true, calls: 0, fences: 0 };
  const nodes = ['this', 'other'];
  const run: Ceph['run'] = (...call) => {
    state.calls++;
    return state.reachesCeph ? rados.run(...call) : Promise.reject(new AppError('unavailable', 'no answer'));
  };
  const records = stub<VolumeRecords>({
    side: () => sideOf(state.incarnation, state.recovery, cluster),
    incarnation: () => state.incarnation,
    nodes: () => nodes,
    cephPools: stub({ all: () => [stub({ name: CEPH_POOL.name })] }),
    cache: stub({ synced: Promise.resolve(), onChange: (one) => void listeners.push(one as never) }),
  });
  const liveness = { unavailableMs: (node: string) => (node === 'other' && !state.isOtherAlive ? 1 : 0) };
  const access = new CephIncarnations(
    { ...ctx, signal: life.signal },
    { ceph: { find: () => CEPH_POOL, run }, records, liveness },
    // The cast: the tests call only `fence`.
  ).guard({ fence: () => Promise.resolve(state.fences++) } as unknown as Required<Access>);
  return {
    state,
    removeOther: () => nodes.pop(),
    fence: () => access.fence(ctx, stub<DeviceSpec>({ pool: CEPH_POOL.name })),
    follow(later: number) {
      Object.assign(state, { incarnation: later, recovery: 'first' });
      for (const listener of listeners) listener([keys.cluster]);
    },
  };
}

const untilMarked = (incarnation: number) =>
  eventually(() => {
    expect(marked()).toBe(incarnation);
  });

it('a lost host that returns fences and deletes nothing, until it follows the survivor', async () => {
  await mark.acquire(ctx, 'ours');
  startHost(0).follow(1);
  await untilMarked(1);
  // Just after a boot, etcd still has the heartbeats from before.
  const lost = startHost(0);
  for (const attempt of [lost.fence, lost.fence]) await expect(attempt()).rejects.toThrow(REFUSAL);
  await expect(mark.require(ctx, sideOf(0))).rejects.toThrow(REFUSAL);
  await mark.release(ctx, sideOf(0));
  expect([lost.state.fences, await mark.read(ctx)]).toEqual([0, 'ours']);
  lost.follow(1);
  await lost.fence();
  await mark.require(ctx, sideOf(1));
  expect(lost.state.fences).toBe(1);
});

it('a host that was only cut off asks Ceph again when the other one is missing, and not before', async () => {
  const cutOff = startHost(0);
  for (const attempt of [cutOff.fence, cutOff.fence]) await attempt();
  expect(cutOff.state).toMatchObject({ calls: 1, fences: 2 });
  startHost(1);
  await untilMarked(1);
  cutOff.state.isOtherAlive = false;
  await expect(cutOff.fence()).rejects.toThrow(REFUSAL);
});

it('a host that was only cut off asks Ceph again after its user has removed the other one', async () => {
  const cutOff = startHost(0);
  await cutOff.fence();
  startHost(1);
  await untilMarked(1);
  cutOff.removeOther();
  await expect(cutOff.fence()).rejects.toThrow(REFUSAL);
});

it('a host that cannot read the mark fences nobody', async () => {
  const host = startHost(0);
  host.state.reachesCeph = false;
  await expect(host.fence()).rejects.toMatchObject({ code: 'unavailable' });
  expect(host.state.fences).toBe(0);
});

it('neither an earlier recovery nor that of another cluster changes the mark', async () => {
  await startHost(2).fence();
  await expect(startHost(1).fence()).rejects.toThrow(REFUSAL);
  await startHost(3, 'first', 'theirs').fence();
  expect(marked()).toBe(2);
});

it('of two hosts that recover at once, only one gets the pool', async () => {
  const hosts = [startHost(1, 'first'), startHost(1, 'second')];
  for (const round of [1, 2]) {
    await Promise.allSettled(hosts.map(({ fence }) => fence()));
    expect(hosts.map(({ state }) => state.fences)).toEqual([round, 0]);
  }
  expect(rados.objects.get('openebs.incarnation.ours.1')).toBe('first\nsecond\n');
});

it('a lost host that recovers too is kept out, until the survivor repeats its recovery', async () => {
  await mark.acquire(ctx, 'ours');
  const survivor = startHost(1);
  await survivor.fence();
  const [lost, itsSide] = [startHost(1, 'second'), sideOf(1, 'second')];
  await expect(lost.fence()).rejects.toThrow(REFUSAL);
  await expect(mark.require(ctx, itsSide)).rejects.toThrow(REFUSAL);
  await mark.release(ctx, itsSide);
  expect(await mark.read(ctx)).toBe('ours');
  for (const host of [survivor, lost]) host.follow(2);
  for (const host of [survivor, lost]) await host.fence();
});

it('--force takes the pool from the other recovery', async () => {
  await startHost(1).fence();
  await mark.seize(ctx, sideOf(1, 'second'));
  await startHost(1, 'second').fence();
  await expect(startHost(1).fence()).rejects.toThrow(REFUSAL);
});

it('after --force, the recoveries of the lost side keep no later one out', async () => {
  for (const incarnation of [1, 2]) await mark.claim(ctx, sideOf(incarnation, 'lost'));
  rados.objects.set('openebs.incarnation.ours.3', 'interrupted\n');
  await mark.seize(ctx, sideOf(0));
  for (const incarnation of [1, 2, 3]) await mark.claim(ctx, sideOf(incarnation, 'own'));
  expect(marked()).toBe(3);
});

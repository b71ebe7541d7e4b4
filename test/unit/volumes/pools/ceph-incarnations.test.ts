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

let rados: Pick<Ceph, 'run'>;
let mark: Ownership;

beforeEach(() => {
  rados = createRadosObjects();
  mark = new Ownership(rados, CEPH_POOL);
});

function startHost(incarnation: number, cluster = 'ours') {
  const life = new AbortController();
  onTestFinished(() => {
    life.abort();
  });
  const listeners: ((changed: string[]) => void)[] = [];
  const state = { incarnation, isOtherAlive: true, reachesCeph: true, calls: 0, fences: 0 };
  const nodes = ['this', 'other'];
  const run: Ceph['run'] = (...call) => {
    state.calls++;
    return state.reachesCeph ? rados.run(...call) : Promise.reject(new AppError('unavailable', 'no answer'));
  };
  const records = stub<VolumeRecords>({
    clusterId: () => cluster,
    incarnation: () => state.incarnation,
    nodes: () => nodes,
    cephPools: stub({ all: () => [stub({ name: CEPH_POOL.name })] }),
    cache: stub({ synced: Promise.resolve(), onChange: (one) => void listeners.push(one as never) }),
  });
  const liveness = { unavailableMs: (node: string) => (node === 'other' && !state.isOtherAlive ? 1 : 0) };
  const access = new CephIncarnations(
    { ...ctx, signal: life.signal },
    { ceph: { find: () => CEPH_POOL, run }, records, liveness },
  ).guard({ fence: () => Promise.resolve(state.fences++) } as unknown as Required<Access>);
  return {
    state,
    removeOther: () => nodes.pop(),
    fence: () => access.fence(ctx, stub<DeviceSpec>({ pool: CEPH_POOL.name })),
    follow(later: number) {
      state.incarnation = later;
      for (const listener of listeners) listener([keys.cluster]);
    },
  };
}

const untilMarked = (incarnation: number) =>
  eventually(async () => {
    expect(await mark.readIncarnation(ctx, 'ours')).toBe(incarnation);
  });

it('a lost host that returns fences and deletes nothing, until it follows the survivor', async () => {
  await mark.acquire(ctx, 'ours');
  startHost(0).follow(1);
  await untilMarked(1);
  // Just after a boot, etcd still has the heartbeats from before.
  const lost = startHost(0);
  for (const attempt of [lost.fence, lost.fence]) await expect(attempt()).rejects.toThrow(REFUSAL);
  await expect(mark.require(ctx, 'ours', 0)).rejects.toThrow(REFUSAL);
  await mark.release(ctx, 'ours', 0);
  expect([lost.state.fences, await mark.read(ctx)]).toEqual([0, 'ours']);
  lost.follow(1);
  await lost.fence();
  await mark.require(ctx, 'ours', 1);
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
  await startHost(3, 'theirs').fence();
  expect(await mark.readIncarnation(ctx, 'ours')).toBe(2);
});

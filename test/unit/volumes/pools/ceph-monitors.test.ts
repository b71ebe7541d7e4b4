/** The records and the initiators follow the monitors of Ceph. */
import { EventEmitter, once } from 'node:events';
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import type { CephClient } from '../../../../src/dataplane/pools/ceph/client/client.js';
import { followMonitors } from '../../../../src/volumes/pools/ceph-monitors.js';
import { FakeSharedPool, SHARED_POOL } from '../../../fakes/shared-pool.js';
import { VolumeCluster } from '../../../fakes/volume-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

const FSID = '11111111-1111-1111-1111-111111111111';
const addressOf = (monitor: number) => `10.0.0.${String(monitor)}:3300`;
const monitorsOf = (monitor: number) => [`[v2:${addressOf(monitor)}]`];
const RECORD = {
  schema: 1,
  name: SHARED_POOL,
  fsid: FSID,
  monitors: monitorsOf(1),
  user: 'openebs',
  secret: 'A'.repeat(40),
  rbdPool: 'docker',
  namespace: '',
} as const;

let cluster: VolumeCluster;
/** Ceph has one monitor. */
let ceph: { fsid: string; monitor: number };
/** Each client that is connected listens for `change`. */
let changes: EventEmitter;
/** By volume ID: the monitors that its initiator has got last. */
let told: Map<string, readonly string[]>;

const records = () => cluster.plugin('one').deps.records;
const recorded = () => records().cephPools.all()[0]?.monitors;
const untilConnected = () => expect.poll(() => changes.listenerCount('change'), { interval: 1 }).toBe(1);

/** Only a client that knows the monitor can connect. */
const awaitAnswer: CephClient['awaitAnswer'] = async ({ signal }, pool, _command, last) => {
  if (pool.monitors.join() !== monitorsOf(ceph.monitor).join()) throw new Error('no monitor answers');
  for (;;) {
    const mons = [{ public_addrs: { addrvec: [{ type: 'v2', addr: addressOf(ceph.monitor) }] } }];
    const answer = JSON.stringify({ fsid: ceph.fsid, mons });
    if (answer !== last) return answer;
    await once(changes, 'change', { signal });
  }
};

async function replaceMonitor(monitor: number, fsid = FSID): Promise<void> {
  await untilConnected();
  ceph = { fsid, monitor };
  changes.emit('change');
}

beforeEach(async () => {
  [ceph, changes, told] = [{ fsid: FSID, monitor: 1 }, new EventEmitter(), new Map<string, string[]>()];
  const data = new FakeSharedPool();
  cluster = await VolumeCluster.start((host, node) => {
    host.changed = data.connect(host.plane, node);
  });
  const life = new AbortController();
  await cluster.on('one', async ({ deps, service }) => {
    await deps.records.cephPools.write(ctx, [RECORD]);
    await service.create(ctx, 'db', { pool: SHARED_POOL });
    await service.create(ctx, 'local', {});
  });
  const updateInitiator = (_ctx: unknown, id: string, { monitors }: { monitors: readonly string[] }) => {
    told.set(id, monitors);
    return Promise.resolve();
  };
  const deps = { records: records(), ceph: { awaitAnswer }, updateInitiator };
  const following = followMonitors({ ...ctx, signal: life.signal }, deps, 5);
  onTestFinished(() => {
    life.abort();
    return following;
  });
});

it('records each new monitor for all hosts, and tells the initiators of the pool', async () => {
  for (const monitor of [2, 3]) {
    await replaceMonitor(monitor);
    await expect.poll(() => [...told.values()]).toEqual([monitorsOf(monitor)]);
    expect(recorded()).toEqual(monitorsOf(monitor));
  }
  expect(await records().cephPools.fetch(ctx, SHARED_POOL)).toMatchObject({
    ...RECORD,
    monitors: monitorsOf(3),
  });
  expect([...told]).toEqual([[records().volume('db')?.id, monitorsOf(3)]]);
});

it('keeps up with the monitors while etcd is unavailable', async () => {
  const fetch = vi.spyOn(records().cephPools, 'fetch').mockRejectedValue(new Error('etcd does not answer'));
  for (const monitor of [2, 3]) await replaceMonitor(monitor);
  await untilConnected();
  expect(recorded()).toEqual(monitorsOf(1));
  fetch.mockRestore();
  await expect.poll(recorded).toEqual(monitorsOf(3));
});

it('goes on from the monitors that a user names', async () => {
  await untilConnected();
  ceph.monitor = 7;
  await records().cephPools.write(ctx, [{ ...RECORD, monitors: monitorsOf(7) }]);
  await expect.poll(() => [...told.values()]).toEqual([monitorsOf(7)]);
  await replaceMonitor(8);
  await expect.poll(recorded).toEqual(monitorsOf(8));
});

it('records no monitors of another Ceph', async () => {
  await replaceMonitor(2, FSID.replaceAll('1', '2'));
  await new Promise(setImmediate);
  ceph = { fsid: FSID, monitor: 1 };
  await untilConnected();
  expect(recorded()).toEqual(monitorsOf(1));
});

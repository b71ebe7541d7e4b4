/** What keeps a schedule from deleting `old`, although `db` has a newer snapshot and keeps only one. */
import { beforeEach, expect, it, vi } from 'vitest';
import type { Snapshot } from '../../../../src/dataplane/pools/snapshots.js';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { ScheduleQueue } from '../../../../src/operations/schedules.js';
import { SnapshotSchedules } from '../../../../src/services/snapshots/schedules.js';
import type { SnapshotService } from '../../../../src/services/snapshots/snapshot-service.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type OperationRecord, records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { BareHost, DB, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import type { Operations } from '../../../../src/operations/operations.js';

const scheduled = (changes: Partial<VolumeRecord> = {}) =>
  volumeIs({ snapshotSchedule: 'monthly:1', ...changes });
const snapshot = (name: string, createdAt: string) =>
  stub<Snapshot>({ name, createdAt, kind: 'schedule', periods: ['monthly'], allocatedBytes: 2 ** 20 });

let host: BareHost;
let running: OperationRecord[];
let old: Snapshot;

beforeEach(async () => {
  running = [];
  old = snapshot('old', '2020-01-01T00:00:00Z');
  host = await BareHost.start();
  await host.write(scheduled());
});

async function deletedByCheck(): Promise<string[]> {
  const deleted: string[] = [];
  const snapshots = stub<SnapshotService>({
    list: () => Promise.resolve([old, snapshot('new', new Date().toISOString())]),
    remove: (_ctx, _volume, name) => Promise.resolve(void deleted.push(name)),
  });
  const operations = stub<Operations>({
    running: () => Promise.resolve(running),
    awaitEnd: () => Promise.reject(new Error('nothing is due')),
  });
  const schedules = new SnapshotSchedules(
    stub({ node: 'one', records: host.records, operations, events: new OwnEvents() }),
    snapshots,
    stub({}),
  );
  await new ScheduleQueue(ctx, host.deps, schedules).check();
  return deleted;
}

it('deletes the snapshot if nothing keeps it', async () => {
  expect(await deletedByCheck()).toEqual(['old']);
});

it('deletes it beside an operation of another volume', async () => {
  const volumes = [{ name: 'other', id: 'v222222222' }];
  running = [stub<OperationRecord>({ id: 'id', kind: 'snapshot', state: 'running', volumes })];
  expect(await deletedByCheck()).toEqual(['old']);
});

it.each<[string, () => unknown]>([
  ['the schedule of a project has taken it', () => (old = { ...old, kind: 'project' })],
  [
    'a snapshot of the volume is being taken',
    () =>
      (running = [stub<OperationRecord>({ id: 'id', kind: 'snapshot', state: 'running', volumes: [DB] })]),
  ],
  [
    'the volume is on its way out of the trash',
    () => host.write(scheduled({ replicas: [{ ...DB.replicas[0], state: 'restoring' }] })),
  ],
  [
    'the user has just raised the number',
    () => host.writeUnseen(scheduled({ snapshotSchedule: 'monthly:2' })),
  ],
  ['another volume has just got the name', () => host.writeUnseen(scheduled({ id: 'v222222222' }))],
  [
    'the cache is from before the start',
    () => vi.spyOn(host.records, 'current', 'get').mockReturnValue(false),
  ],
  ['another host has the ID of this one', () => (host.duplicate.host = 'clone')],
  ['the volume is on its way to the trash', () => host.write(scheduled({ status: 'removing' }))],
  [
    'another host controls the volume',
    () => host.write(scheduled({ replicas: [{ ...DB.replicas[0], node: 'two' }] })),
  ],
  [
    'an operation has reserved the volume',
    () => {
      running = [stub<OperationRecord>({ id: 'id', kind: 'rollback', state: 'running', volumes: [DB] })];
      return host.write(
        scheduled({ reservation: { operation: 'id', kind: 'rollback', node: 'one', hold: 'none' } }),
      );
    },
  ],
  [
    'a clone is being copied from it',
    () => {
      const clone: VolumeRecord = {
        ...DB,
        id: 'v222222222',
        name: 'copy',
        status: 'creating',
        from: 'db@old',
        cloning: { originId: DB.id },
      };
      return host.write({ [keys.volume('copy')]: records.volume.encode(clone) });
    },
  ],
])('keeps it if %s', async (_why, cause) => {
  await cause();
  expect(await deletedByCheck()).toEqual([]);
});

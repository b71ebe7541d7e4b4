/** Says why each snapshot of a volume stays. Only those of its schedule can expire. */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { dataBytesOf, type Snapshot } from '../../dataplane/pools/snapshots.js';
import {
  applyRules,
  AROUND_DROP,
  keepBySchedule,
  keepIf,
  NEVER_EXPIRES,
  type Retention,
} from '../../lib/retention.js';
import { copiesKeptForDrops } from '../../lib/sharp-drops.js';
import { parseSchedule, type Period } from '../../lib/time-schedule.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import { isBeingCopied } from '../../volumes/requests/cloning.js';
import { snapshotFields } from './volume-fields.js';

export function snapshotRetention(
  records: VolumeRecords,
  volume: VolumeRecord,
  snapshots: readonly Snapshot[],
): Retention<Snapshot> {
  const schedule = parseSchedule(snapshotFields.of(volume).snapshotSchedule) ?? new Map<Period, number>();
  const scheduled = snapshots.filter(({ kind }) => kind === 'schedule');
  const bySchedule = keepBySchedule(schedule, scheduled);
  const aroundDrops = copiesKeptForDrops(scheduled, dataBytesOf);
  const clones = records.volumes().filter(isBeingCopied);
  return applyRules(snapshots, [
    (snapshot) => (snapshot.kind === 'schedule' ? bySchedule(snapshot) : [reasonOfUnscheduled(snapshot)]),
    keepIf(AROUND_DROP, (snapshot) => aroundDrops.has(snapshot)),
    keepIf('being cloned', ({ name }) => clones.some(({ from }) => from === `${volume.name}@${name}`)),
  ]);
}

function reasonOfUnscheduled({ project }: Snapshot): string {
  return project === undefined ? NEVER_EXPIRES : `part of a snapshot of project ${project}`;
}

/** What the options of a volume and the cluster's default say about its backups. */
import { parseSchedule, type Period, type Schedule } from '../../lib/time-schedule.js';
import type { BackupDefaultRecord, VolumeRecord } from '../../state/records.js';

/** When and where a volume is backed up. */
export interface BackupPlan {
  /** Empty: only by hand. */
  readonly schedule: Schedule;
  /** Name of the repository; empty: the default one. */
  readonly repository: string;
  /** Since when this schedule applies to the volume, RFC 3339. */
  readonly since: string;
}

/** Returns the plan of a volume. Each of its options wins against the default. */
export function backupPlanOf(volume: VolumeRecord, defaults: BackupDefaultRecord | null): BackupPlan {
  const followed = volume.backupSchedule === '' ? defaults : null;
  const changes = [volume.createdAt, volume.backups?.plannedAt ?? '', followed?.since ?? ''];
  return {
    schedule: parseSchedule((followed ?? volume).backupSchedule) ?? new Map<Period, number>(),
    repository: volume.backupRepository || (defaults?.backupRepository ?? ''),
    since: changes.reduce((one, other) => (one > other ? one : other)),
  };
}

/** Returns the ID of the series to which the backups of the volume belong. */
export function lineageOf({ id, lineage }: VolumeRecord): string {
  return lineage ?? id;
}

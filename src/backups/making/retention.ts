/**
 * Decides which scheduled backups are due and which have expired, from what a repository has. Pure functions.
 *
 * INVARIANTS
 * - Only scheduled backups of the volume's own lineage expire, and those of a project's files with the last volume of their run.
 * - Their sequence says which are the oldest, never their time (lib/time-schedule.ts).
 */
import { duePeriods, expiredCopies, type Schedule } from '../../lib/time-schedule.js';
import type { VolumeRecord } from '../../state/records.js';
import { lineageOf } from '../../volumes/records/backup-plan.js';
import type { Backup, BackupIdentity } from '../format.js';

/** A volume with its schedule. */
export interface ScheduledVolume {
  readonly volume: VolumeRecord;
  readonly schedule: Schedule;
}

/** The place of a new backup in its series. */
export type SeriesPlace = Pick<BackupIdentity, 'periods' | 'sequence' | 'source'>;

interface SeriesBackup extends Backup {
  readonly createdAt: string;
}

/** Returns the place of the backup that is due now; null if none is. */
export function dueBackup(
  all: readonly Backup[],
  { schedule, volume }: ScheduledVolume,
  now: Date,
): SeriesPlace | null {
  const series = seriesOf(all, volume);
  // The backups of a restored copy, for example in a test cluster, do not have this volume's data.
  const periods = duePeriods(
    schedule,
    series.filter(({ source }) => source === volume.id),
    now,
  );
  return periods.length === 0
    ? null
    : { periods, sequence: (series.at(-1)?.sequence ?? 0) + 1, source: volume.id };
}

/**
 * Returns the backups to remove.
 * @param isReplaced true for a backup of an interrupted attempt, which must not take the place of an older one
 */
export function expiredBackups(
  all: readonly Backup[],
  volumes: readonly ScheduledVolume[],
  isReplaced: (backup: Backup) => boolean,
): Backup[] {
  const expired = volumes.flatMap(({ schedule, volume }) => {
    const series = seriesOf(all, volume);
    return [
      ...series.filter(isReplaced),
      ...expiredCopies(
        schedule,
        series.filter((one) => !isReplaced(one)),
      ),
    ];
  });
  const ids = new Set(expired.map(({ id }) => id));
  const endedRuns = new Set(expired.map(({ run }) => run));
  for (const { id, run, type } of all) if (type === 'volume' && !ids.has(id)) endedRuns.delete(run);
  return all.filter(({ id, run }) => ids.has(id) || endedRuns.has(run));
}

/** The oldest comes first. */
function seriesOf(all: readonly Backup[], volume: VolumeRecord): SeriesBackup[] {
  const isOwn = ({ kind, lineage, name, type }: Backup) =>
    type === 'volume' && kind === 'schedule' && name === volume.name && lineage === lineageOf(volume);
  return all
    .filter(isOwn)
    .map((backup) => ({ ...backup, createdAt: backup.time }))
    .toSorted((one, other) => (one.sequence ?? 0) - (other.sequence ?? 0));
}

/**
 * Decides which scheduled backups are due and which have expired, from what a repository has. Pure functions.
 *
 * INVARIANTS
 * - Retention removes only the scheduled backups of this very volume. The volume from which it was restored
 *   may still be in use in another cluster.
 * - Each hour, day, week or month counts once, however often it was backed up. So the backup of an
 *   interrupted attempt expires once a later attempt has repeated it.
 * - The sequence numbers of a volume's backups say which are the oldest, never their times
 *   (lib/time-schedule.ts).
 * - The newest backup of a volume never expires. A backup of a failed run never makes a complete one expire.
 * - The backups around a sharp drop in size stay until the user releases them (lib/sharp-drops.ts).
 * - The files of a project stay while their run has a backup of a volume, and until a later backup has
 *   replaced them.
 */
import { allSharpDrops, copiesKeptForDrops, type Decline } from '../../../lib/sharp-drops.js';
import {
  duePeriods,
  expiredCopies,
  periodNumber,
  periods,
  type Schedule,
} from '../../../lib/time-schedule.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { lineageOf } from '../backup-plan.js';
import { type Backup, type BackupIdentity, hasFiles } from '../format.js';
import { type BackupSummary, summaryOf } from '../volume-fields.js';

/** A volume with its schedule. */
export interface ScheduledVolume extends Retention {
  readonly volume: VolumeRecord;
}

/** A directory or a local volume of a project, with the schedule of the project. */
export interface ScheduledDirectory extends Retention {
  /** The name of its backups, and the ID and the lineage of its project. */
  readonly directory: Required<Pick<BackupIdentity, 'name' | 'lineage' | 'source'>>;
  /** The last runs of its project. */
  readonly summary: Pick<BackupSummary, 'failure' | 'last'>;
}

/** What has a series of backups. All that this file says of volumes holds for directories too. */
export type Scheduled = ScheduledVolume | ScheduledDirectory;

interface Retention {
  readonly schedule: Schedule;
  /** The user has released the sharp drops before the backup with this sequence number. */
  readonly releasedUpTo: number;
}

/** The run that has just succeeded. */
export interface FinishedRun {
  /** Its tag `run`. */
  readonly id: string;
  /** The ID of its project. It is the source of the files of a project without volumes. */
  readonly project?: string | undefined;
}

/**
 * The position of a new backup in its series. `project` comes from the previous backup, and is used if no
 * container names a project.
 */
export type SeriesPosition = Pick<BackupIdentity, 'periods' | 'sequence' | 'due' | 'project'>;

interface SeriesBackup extends Backup {
  readonly createdAt: string;
}

/**
 * Returns the position of the backup that is due now; null if none is.
 * @param needsFiles true if a backup counts only with the files of its project
 */
export function dueBackup(
  all: readonly Backup[],
  scheduled: Scheduled,
  now: Date,
  needsFiles: boolean,
): SeriesPosition | null {
  const series = seriesOf(all, scheduled);
  const runsWithFiles = new Set(all.filter(({ type }) => type === 'project').map(({ run }) => run));
  const finished = series
    .filter(({ project, run }) => !needsFiles || !project || runsWithFiles.has(run))
    .filter((backup) => !isAfterLastSuccess(backup, scheduled));
  const due = duePeriods(scheduled.schedule, finished, now);
  if (due.length === 0) return null;
  const last = series.at(-1);
  return {
    periods: due,
    sequence: (last?.sequence ?? 0) + 1,
    due: now.toISOString(),
    project: last?.project,
  };
}

/**
 * A run can save a volume and still fail, for example if its dump failed. The retry must then make a new
 * backup.
 */
function isAfterLastSuccess({ id, time }: Backup, scheduled: Scheduled): boolean {
  const { failure, last } = 'volume' in scheduled ? summaryOf(scheduled.volume) : scheduled.summary;
  if (failure === undefined) return false;
  return last === undefined || (id !== last.id && Date.parse(time) > Date.parse(last.at));
}

/**
 * Returns the backups to remove after a run of these volumes.
 * @param all the complete backups in the repository, the oldest first
 */
export function expiredBackups(
  all: readonly Backup[],
  volumes: readonly Scheduled[],
  run: FinishedRun,
): Backup[] {
  const ofVolumes = volumes.flatMap((scheduled) => expiredOfVolume(all, scheduled));
  const ofProjects = expiredProjectFiles(all, volumes, ofVolumes, run);
  const ids = new Set([...ofVolumes, ...ofProjects].map(({ id }) => id));
  return all.filter(({ id }) => ids.has(id));
}

/** Returns the sharp drops for which backups of the volume stay, the oldest first. */
export function dropsOf(all: readonly Backup[], scheduled: Scheduled): Decline<Backup>[] {
  return allSharpDrops(unreleased(seriesOf(all, scheduled), scheduled), dataBytesOf);
}

function expiredOfVolume(all: readonly Backup[], scheduled: Scheduled): Backup[] {
  const series = seriesOf(all, scheduled);
  const complete = series.filter(({ isOfFailedRun }) => isOfFailedRun !== true);
  const expired = [
    ...surplusOf(scheduled.schedule, complete),
    ...surplusOf(scheduled.schedule, series).filter(({ isOfFailedRun }) => isOfFailedRun === true),
  ];
  // The last backup before a drop may be of a failed run. Then the last complete one stays too.
  const kept = [series, complete].flatMap((one) => keptForDrops(unreleased(one, scheduled)));
  const keptIds = new Set(kept.map(({ id }) => id));
  return expired.filter(({ id }) => !keptIds.has(id) && id !== series.at(-1)?.id);
}

function keptForDrops(series: readonly Backup[]): Backup[] {
  return [...copiesKeptForDrops(series, dataBytesOf, allSharpDrops(series, dataBytesOf))];
}

/**
 * Returns the backups that exceed the schedule's counts, and those that a later backup of the same period has
 * replaced.
 */
function surplusOf(schedule: Schedule, series: readonly SeriesBackup[]): SeriesBackup[] {
  const counted = withoutRepeatedPeriods(series);
  return [...counted.filter((one) => one.periods?.length === 0), ...expiredCopies(schedule, counted)];
}

/**
 * If two backups count for the same day, only the later one keeps `daily` in its periods. The same goes for
 * the other periods.
 */
function withoutRepeatedPeriods(series: readonly SeriesBackup[]): SeriesBackup[] {
  const keyOf = ({ createdAt }: SeriesBackup, name: string) => {
    const period = periods.find((one) => one === name);
    return `${name} ${period ? String(periodNumber(period, new Date(createdAt))) : createdAt}`;
  };
  const newest = new Map(
    series.flatMap((one) => one.periods?.map((name) => [keyOf(one, name), one] as const) ?? []),
  );
  return series.map((one) => ({
    ...one,
    periods: one.periods?.filter((name) => newest.get(keyOf(one, name)) === one),
  }));
}

/**
 * Returns the backups of project files that are no longer needed. After `compose down` such a backup may have
 * no files, and while containers are missing it has fewer. Neither replaces an older one.
 */
function expiredProjectFiles(
  all: readonly Backup[],
  volumes: readonly Scheduled[],
  expired: readonly Backup[],
  run: FinishedRun,
): Backup[] {
  const expiredIds = new Set(expired.map(({ id }) => id));
  const staying = all.filter(({ id, type }) => type !== 'project' && !expiredIds.has(id));
  const runsInUse = new Set(staying.map((one) => one.run));
  const isOwn = (files: Backup) =>
    volumes.some((one) => originOf(one).source === files.source) ||
    (run.project !== undefined && run.project === files.source) ||
    expired.some((one) => one.run === files.run);
  const ofProjects = all.filter(({ kind, type }) => type === 'project' && kind === 'schedule');
  const newest = ofProjects.find((files) => files.run === run.id);
  const own = ofProjects.filter((files) => files !== newest && isOwn(files));
  return own.filter((files, index) => {
    if (runsInUse.has(files.run)) return false;
    if (!hasFiles(files)) return true;
    if (newest?.name !== files.name) return false;
    return [...own.slice(index + 1), newest].some((later) => replaces(later, files));
  });
}

function replaces(later: Backup, earlier: Backup): boolean {
  const hasDropped = allSharpDrops([earlier, later], dataBytesOf).length > 0;
  return later.name === earlier.name && later.fileCount >= earlier.fileCount && !hasDropped;
}

function unreleased(series: readonly SeriesBackup[], { releasedUpTo }: Scheduled): SeriesBackup[] {
  return series.filter(({ sequence = 0 }) => sequence >= releasedUpTo);
}

function originOf(scheduled: Scheduled): Pick<BackupIdentity, 'lineage' | 'source'> {
  return 'volume' in scheduled
    ? { lineage: lineageOf(scheduled.volume), source: scheduled.volume.id }
    : scheduled.directory;
}

function dataBytesOf(backup: Backup): number {
  return hasFiles(backup) ? backup.sizeBytes : 0;
}

/**
 * Returns the scheduled backups of a volume, the oldest first. `due` dates them, because the host that
 * uploads may have another clock.
 */
function seriesOf(all: readonly Backup[], scheduled: Scheduled): SeriesBackup[] {
  const origin = originOf(scheduled);
  const isOfSubject = ({ name, type }: Backup) =>
    'volume' in scheduled ? type === 'volume' : type === 'directory' && name === scheduled.directory.name;
  const isOwn = (backup: Backup) =>
    isOfSubject(backup) &&
    backup.kind === 'schedule' &&
    backup.source === origin.source &&
    backup.lineage === origin.lineage;
  return all
    .filter(isOwn)
    .map((backup) => ({ ...backup, createdAt: backup.due ?? backup.time }))
    .toSorted((one, other) => (one.sequence ?? 0) - (other.sequence ?? 0));
}

/**
 * Decides which scheduled backups are due and why each backup stays, from what a repository has. Pure
 * functions.
 *
 * INVARIANTS
 * - Retention removes only the scheduled backups of this very volume. The volume from which it was restored
 *   may still be in use in another cluster.
 * - Each hour, day, week or month counts once, however often it was backed up. So the backup of an
 *   interrupted attempt expires once a later attempt has repeated it.
 * - The sequence numbers of a volume's backups say which are the oldest, never their times
 *   (lib/retention.ts).
 * - The newest backup of a volume never expires. A backup with a defect (../defects.ts) never makes a sound
 *   one expire, so the one that a restore takes stays.
 * - The run that was last proven stays until a later one is proven.
 * - The backups around a sharp drop in size stay until the user releases them (lib/sharp-drops.ts).
 * - The files of a project stay while their run has a backup of a volume, and until a later backup has
 *   replaced them.
 */
import {
  applyRules,
  AROUND_DROP,
  expiredOf,
  keepBySchedule,
  keepIf,
  NEVER_EXPIRES,
  type Retention,
  type Rule,
} from '../../../lib/retention.js';
import { allSharpDrops, copiesKeptForDrops, type Decline } from '../../../lib/sharp-drops.js';
import {
  duePeriods,
  periodNumber,
  periods,
  type Schedule,
  type ScheduledCopy,
} from '../../../lib/time-schedule.js';
import { type Defects, defectsOf } from '../defects.js';
import { type Backup, type BackupIdentity, dataBytesOf, hasFiles } from '../format.js';
import { sharedPrefixOf } from '../restic/shared-snapshots.js';
import type { Summary } from '../summary.js';

/** The scheduled backups of a volume or a directory. What this file says of volumes holds for both. */
export interface Series extends Pick<BackupIdentity, 'lineage' | 'name'> {
  /** The ID of the volume, or of the directory's project. */
  readonly source: string;
  readonly type: 'volume' | 'directory';
  readonly schedule: Schedule;
  /** The user has released the sharp drops before the backup with this sequence number. */
  readonly releasedUpTo: number;
  /** In a further repository, which has other sequence numbers: and those before this time, RFC 3339. */
  readonly releasedAt?: string | undefined;
  /** That of the volume, or of the directory's project. */
  readonly summary: Pick<Summary, 'failure' | 'last'>;
  readonly proofs: Proofs;
}

/** What the proofs of a project and of all its volumes have found. A restore needs them together. */
export interface Proofs {
  /** As in `Summary`. */
  readonly lastProven: readonly string[];
  /** The data may be corrupt, and newer backups may share that data. So old ones stay. */
  readonly hasFailed: boolean;
}

/** The run that has just succeeded. */
export interface FinishedRun {
  /** Its tag `run`. */
  readonly id: string;
  /** The ID of its project is the source of the files of a project without volumes. */
  readonly project?: { readonly id: string; readonly proofs: Proofs } | undefined;
}

/**
 * The position of a new backup in its series. `project` comes from the previous backup, and is used if no
 * container names a project.
 */
export type SeriesPosition = Pick<BackupIdentity, 'periods' | 'sequence' | 'due' | 'project'>;

const SHARED = 'shares its restic snapshot with a backup that stays';
const NO_SCHEDULE = 'no schedule applies to it';

/**
 * Returns the position of the backup that is due now; null if none is.
 * @param needsFiles true if a backup counts only with the files of its project
 * @param isExtra true to repeat the backup of the shortest period, unless one is due anyway
 */
export function dueBackup(
  all: readonly Backup[],
  scheduled: Series,
  now: Date,
  needsFiles: boolean,
  isExtra = false,
): SeriesPosition | null {
  const series = backupsOf(all, scheduled);
  const runsWithFiles = new Set(all.filter(({ type }) => type === 'project').map(({ run }) => run));
  const finished = series
    .filter(({ project, run }) => !needsFiles || !project || runsWithFiles.has(run))
    .filter((backup) => !isAfterLastSuccess(backup, scheduled));
  const regular = duePeriods(scheduled.schedule, finished.map(asCopy), now);
  const shortest = periods.filter((one) => scheduled.schedule.has(one)).slice(0, 1);
  const due = regular.length === 0 && isExtra ? shortest : regular;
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
function isAfterLastSuccess({ id, time }: Backup, scheduled: Series): boolean {
  const { failure, last } = scheduled.summary;
  if (failure === undefined) return false;
  return last === undefined || (id !== last.id && Date.parse(time) > Date.parse(last.at));
}

/**
 * Says why each backup stays after these runs.
 * @param all the complete backups in the repository, the oldest first
 */
export function backupRetention(
  all: readonly Backup[],
  subjects: readonly Series[],
  runs: readonly FinishedRun[],
): Retention<Backup> {
  const defects = defectsOf(all);
  const ofSeries = new Map(subjects.flatMap((scheduled) => [...seriesRetention(all, scheduled, defects)]));
  const ofData = withSharedSnapshots(all, ofSeries);
  const ofFiles = filesRetention(all, subjects, new Set(expiredOf(ofData)), runs, defects);
  const ofOthers = ({ kind }: Backup) => [kind === 'schedule' ? NO_SCHEDULE : NEVER_EXPIRES];
  return new Map(all.map((one) => [one, ofData.get(one) ?? ofFiles.get(one) ?? ofOthers(one)]));
}

/** restic removes only whole snapshots. */
function withSharedSnapshots(all: readonly Backup[], retention: Retention<Backup>): Retention<Backup> {
  const expired = new Set(expiredOf(retention));
  const staying = new Set(all.flatMap((one) => (expired.has(one) ? [] : (sharedPrefixOf(one.id) ?? []))));
  const isHeld = (one: Backup) => expired.has(one) && staying.has(sharedPrefixOf(one.id) ?? '');
  return new Map(Array.from(retention, ([one, reasons]) => [one, isHeld(one) ? [SHARED] : reasons]));
}

/** Returns the sharp drops for which backups of the volume stay, the oldest first. */
export function dropsOf(all: readonly Backup[], scheduled: Series): Decline<Backup>[] {
  return allSharpDrops(unreleased(backupsOf(all, scheduled), scheduled), dataBytesOf);
}

function seriesRetention(all: readonly Backup[], scheduled: Series, defects: Defects): Retention<Backup> {
  const series = backupsOf(all, scheduled);
  const sound = series.filter((backup) => !defects.has(backup));
  const amongAll = keepOnePerPeriod(scheduled.schedule, series);
  const amongSound = keepOnePerPeriod(scheduled.schedule, sound);
  // The backup after a rollback has the same period, but not the data that the user may still miss.
  const asRolledBack = keepEach(scheduled.schedule, series);
  const bySchedule: Rule<Backup> = (backup) => {
    if (!defects.has(backup)) return amongSound(backup);
    return defects.get(backup) === 'rolled back' ? asRolledBack(backup) : amongAll(backup);
  };
  // The last backup before a drop may have a defect. Then the last sound one stays too.
  const open = unreleased(series, scheduled);
  const aroundDrops = [open, open.filter((backup) => !defects.has(backup))].flatMap(keptForDrops);
  return applyRules(series, [
    keepIf('newest', (backup) => backup === series.at(-1)),
    bySchedule,
    keepIf(AROUND_DROP, (backup) => aroundDrops.includes(backup)),
    ...proofRules(all, scheduled.proofs),
  ]);
}

function proofRules(all: readonly Backup[], { hasFailed, lastProven }: Proofs): Rule<Backup>[] {
  const provenRuns = all.filter(({ id }) => lastProven.includes(id.slice(0, 8))).map(({ run }) => run);
  return [
    keepIf('last proven', ({ run }) => provenRuns.includes(run)),
    keepIf('a verification has failed', () => hasFailed),
  ];
}

function keptForDrops(series: readonly Backup[]): Backup[] {
  return [...copiesKeptForDrops(series, dataBytesOf, allSharpDrops(series, dataBytesOf))];
}

/** Like `keepBySchedule`, but of two backups of the same hour, day, week or month only the later counts. */
function keepOnePerPeriod(schedule: Schedule, series: readonly Backup[]): Rule<Backup> {
  const newestOfPeriod = new Map<string, Backup>();
  for (const backup of series)
    for (const name of backup.periods ?? []) newestOfPeriod.set(periodKeyOf(backup, name), backup);

  const counted = new Map<Backup, ScheduledCopy>();
  for (const backup of series) {
    const own = backup.periods?.filter((name) => newestOfPeriod.get(periodKeyOf(backup, name)) === backup);
    const isRepeated = own?.length === 0;
    if (!isRepeated) counted.set(backup, { ...asCopy(backup), periods: own });
  }

  return keepCopies(schedule, counted);
}

function keepEach(schedule: Schedule, series: readonly Backup[]): Rule<Backup> {
  return keepCopies(schedule, new Map(series.map((backup) => [backup, asCopy(backup)])));
}

function keepCopies(schedule: Schedule, counted: ReadonlyMap<Backup, ScheduledCopy>): Rule<Backup> {
  const bySchedule = keepBySchedule(schedule, [...counted.values()]);
  return (backup) => {
    const copy = counted.get(backup);
    return copy ? bySchedule(copy) : [];
  };
}

function periodKeyOf(backup: Backup, name: string): string {
  const { createdAt } = asCopy(backup);
  const period = periods.find((one) => one === name);
  return `${name} ${period ? String(periodNumber(period, new Date(createdAt))) : createdAt}`;
}

/** `due` dates a backup, because the host that uploads may have another clock. */
function asCopy(backup: Backup): ScheduledCopy {
  return { createdAt: backup.due ?? backup.time, periods: backup.periods };
}

/** Says why each scheduled backup of a project's files stays. */
function filesRetention(
  all: readonly Backup[],
  subjects: readonly Series[],
  expiredData: ReadonlySet<Backup>,
  runs: readonly FinishedRun[],
  defects: Defects,
): Retention<Backup> {
  const stayingData = all.filter((one) => one.type !== 'project' && !expiredData.has(one));
  const stayingRuns = new Set(stayingData.map(({ run }) => run));
  const expiredRuns = new Set(Array.from(expiredData, ({ run }) => run));
  const proofs = new Map<string | undefined, Proofs>([
    ...subjects.map((one) => [one.source, one.proofs] as const),
    ...runs.flatMap(({ project }) => (project ? [[project.id, project.proofs] as const] : [])),
  ]);
  const rulesBySource = new Map(Array.from(proofs, ([source, one]) => [source, proofRules(all, one)]));
  const isOwn = ({ run, source }: Backup) => rulesBySource.has(source) || expiredRuns.has(run);

  const scheduled = all.filter(isOfScheduledFiles);
  const newest = runs.flatMap(({ id }) => scheduled.find(({ run }) => run === id) ?? []);
  const older = scheduled.filter((files) => !newest.includes(files) && isOwn(files));
  const isReplaced = (files: Backup) => {
    const ofRun = newest.filter(({ name }) => name === files.name);
    const later = [...older.slice(older.indexOf(files) + 1), ...ofRun];
    return (
      ofRun.length > 0 &&
      later.some((one) => replaces(one, files) && (defects.has(files) || !defects.has(one)))
    );
  };
  return applyRules(
    [...older, ...newest],
    [
      keepIf('newest', (files) => newest.includes(files)),
      keepIf('belongs to a backup of data', ({ run }) => stayingRuns.has(run)),
      keepIf('no later backup replaces it', (files) => hasFiles(files) && !isReplaced(files)),
      (files) => rulesBySource.get(files.source)?.flatMap((rule) => rule(files)) ?? [],
    ],
  );
}

export function isOfScheduledFiles({ kind, type }: Backup): boolean {
  return type === 'project' && kind === 'schedule';
}

/** After `compose down` a backup may have no files, and while containers are missing it has fewer. */
function replaces(later: Backup, earlier: Backup): boolean {
  const hasDropped = allSharpDrops([earlier, later], dataBytesOf).length > 0;
  return later.name === earlier.name && later.fileCount >= earlier.fileCount && !hasDropped;
}

function unreleased(series: readonly Backup[], { releasedAt = '', releasedUpTo }: Series): Backup[] {
  const seen = series.findLast(({ time }) => Date.parse(time) <= Date.parse(releasedAt));
  return series.filter(({ sequence = 0 }) => sequence >= Math.max(releasedUpTo, seen?.sequence ?? 0));
}

/** Returns the scheduled backups of a volume, the oldest first. */
function backupsOf(all: readonly Backup[], scheduled: Series): Backup[] {
  const isOwn = ({ kind, lineage, name, source, type }: Backup) =>
    kind === 'schedule' &&
    type === scheduled.type &&
    (type === 'volume' || name === scheduled.name) &&
    source === scheduled.source &&
    lineage === scheduled.lineage;
  return all.filter(isOwn).toSorted((one, other) => (one.sequence ?? 0) - (other.sequence ?? 0));
}

/**
 * Says whether the backups of a volume have failed or are overdue.
 *
 * INVARIANT: it needs only the records and the clock. So any host notices a missing backup, also if the host with the data, or its
 * schedule, does not run.
 */
import { roundSize } from '../../lib/size.js';
import { type Period, periods } from '../../lib/time-schedule.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { type BackupPlan, backupPlanOf, lostSchedulesOf } from './backup-plan.js';
import type { KnownVolumes } from '../../volumes/records/known-volumes.js';
import { knownDefault, type BackupDefaultRecord, type CachedRecords } from './records.js';
import {
  backupFields,
  type BackupFields,
  type BackupSummary,
  type SizeDrop,
  summaryOf,
} from './volume-fields.js';

/** Something that is wrong with the backups of a volume. */
export interface BackupProblem {
  readonly kind:
    | 'damaged'
    | 'failed'
    | 'overdue'
    | 'schedule lost'
    | 'shrunk'
    | 'verification failed'
    | 'verification overdue'
    | 'retention failed';
  /** Continues "volume db: ". */
  readonly text: string;
}

/** What is known about the backups of a volume now. */
export interface BackupHealth extends BackupSummary {
  readonly plan: BackupPlan;
  /** The most serious one is first. */
  readonly problems: readonly BackupProblem[];
}

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** The longest time between two runs, and how much later a run may end: it takes time, and waits for those of other volumes. */
const limits: Readonly<Record<Period, { readonly everyMs: number; readonly graceMs: number }>> = {
  hourly: { everyMs: HOUR_MS, graceMs: HOUR_MS },
  daily: { everyMs: DAY_MS, graceMs: 6 * HOUR_MS },
  weekly: { everyMs: 7 * DAY_MS, graceMs: DAY_MS },
  monthly: { everyMs: 31 * DAY_MS, graceMs: DAY_MS },
};

/** Judges the backups of a volume. Never throws: a damaged default must not keep Docker from listing volumes. */
export function backupHealthOf(records: CachedRecords, volume: VolumeRecord): BackupHealth {
  const defaults = knownDefault(records);
  const plan = backupPlanOf(volume, defaults);
  return { ...summaryOf(volume), plan, problems: problemsOf(volume, plan, defaults, Date.now()) };
}

/** Judges all volumes of the cluster that have or should have backups, by their names. */
export function backupHealthOfAll(
  records: CachedRecords & Pick<KnownVolumes, 'volumes'>,
): Record<string, BackupHealth> {
  const all = records.volumes().map((volume) => [volume.name, backupHealthOf(records, volume)] as const);
  return Object.fromEntries(
    all.filter(
      ([, { last, plan, problems }]) => last !== undefined || plan.schedule.size + problems.length > 0,
    ),
  );
}

/** Returns the summary after the user has changed these options. Who ends a schedule has dealt with its failure. */
export function withChangedPlan(
  summary: BackupSummary,
  { backupSchedule, backupVerification }: Partial<BackupFields>,
): BackupSummary {
  return {
    ...summary,
    plannedAt: new Date().toISOString(),
    failure: backupSchedule === 'none' ? undefined : summary.failure,
    verifyFailure: backupVerification === 'none' ? undefined : summary.verifyFailure,
  };
}

/** Returns the summary after the user has released the drops that it has; with `isForGood`, also all later ones. */
export function withReleasedDrops(summary: BackupSummary, isForGood: boolean): BackupSummary {
  const earlier = summary.releasedDrops === 'all' ? undefined : summary.releasedDrops;
  const releasedDrops = isForGood ? 'all' : (summary.drops?.at(-1)?.after ?? earlier);
  return { ...summary, drops: undefined, releasedDrops };
}

/** Returns the sequence number of the backup in this repository before which the user has released all drops. */
export function releasedUpTo(summary: BackupSummary, repositoryId: string): number {
  const released = summary.releasedDrops;
  if (released === 'all') return Infinity;
  return released?.repositoryId === repositoryId ? released.sequence : 0;
}

/** Describes a drop. Continues "volume db: ". */
export function describeDrop({ before, fromBytes, toBytes }: SizeDrop): string {
  const sizes = `from ${roundSize(fromBytes).text} to ${roundSize(toBytes).text}`;
  return `its files have shrunk ${sizes}, so backup ${before.id.slice(0, 8)} of ${before.at} does not expire`;
}

function problemsOf(
  volume: VolumeRecord,
  plan: BackupPlan,
  defaults: BackupDefaultRecord | null,
  nowMs: number,
): BackupProblem[] {
  if (volume.status !== 'ready') return [];
  const { drops, failure, formerSchedules, verifyFailure } = summaryOf(volume);
  const lost = lostSchedulesOf(formerSchedules, backupFields.of(volume), defaults).join(' ');
  const texts: readonly (readonly [BackupProblem['kind'], string | undefined])[] = [
    ['damaged', describeDamage(volume)],
    [
      'verification failed',
      verifyFailure && `the verification of its backup failed ${describe(verifyFailure)}`,
    ],
    ['failed', failure && `its backup failed ${describe(failure)}`],
    ['overdue', describeLateBackup(volume, plan, nowMs)],
    ['schedule lost', lost === '' ? undefined : `the restore has not brought back ${lost}`],
    ['shrunk', drops?.map(describeDrop).join('. Also, ')],
    ['verification overdue', describeLateVerification(volume, plan, nowMs)],
    ['retention failed', describeFailedRetention(volume, plan)],
  ];
  return texts.flatMap(([kind, text]) => (text === undefined ? [] : [{ kind, text }]));
}

function describe({ at, reason }: { readonly at: string; readonly reason: string }): string {
  return `at ${at}: ${reason}`;
}

function describeDamage(volume: VolumeRecord): string | undefined {
  const { damage, last } = summaryOf(volume);
  return damage && damage.repository === last?.repository ? damage.reason : undefined;
}

/** One failure is no problem: the long backup of another host can hold the lock of the repository. */
function describeFailedRetention(volume: VolumeRecord, plan: BackupPlan): string | undefined {
  const failure = summaryOf(volume).retentionFailure;
  if (failure === undefined || failure.count < 2 || plan.schedule.size === 0) return undefined;
  return `the removal of its old backups has failed ${String(failure.count)} times, last ${describe(failure)}`;
}

function describeLateBackup(volume: VolumeRecord, plan: BackupPlan, nowMs: number): string | undefined {
  const period = periods.find((one) => plan.schedule.has(one));
  const lastAt = summaryOf(volume).last?.at;
  if (period === undefined || !isOverdue(period, lastAt, plan.since, nowMs)) return undefined;
  return `its ${period} backup is overdue: ${describeLast(lastAt, nowMs)}`;
}

function describeLateVerification(volume: VolumeRecord, plan: BackupPlan, nowMs: number): string | undefined {
  const { verification: period } = plan;
  const { last, verifiedAt } = summaryOf(volume);
  if (period === null || last === undefined) return undefined;
  if (!isOverdue(period, verifiedAt, plan.verificationSince, nowMs)) return undefined;
  return `the ${period} verification of its backup is overdue: ${describeLast(verifiedAt, nowMs)}`;
}

function describeLast(at: string | undefined, nowMs: number): string {
  if (at === undefined) return 'there has been none yet';
  const last = `the last one is from ${at}`;
  return isInFuture(Date.parse(at), nowMs)
    ? `${last}, which is in the future, so a clock is or was wrong`
    : last;
}

/** A time from a wrong clock does not count. Otherwise it would hide missing backups until that time has come. */
function isOverdue(period: Period, lastAt: string | undefined, since: string, nowMs: number): boolean {
  const { everyMs, graceMs } = limits[period];
  const isWithin = (time: string, ms: number) =>
    !isInFuture(Date.parse(time), nowMs) && nowMs <= Date.parse(time) + ms;
  if (lastAt !== undefined && isWithin(lastAt, everyMs + graceMs)) return false;
  return !isWithin(since, graceMs);
}

/** The clocks of hosts may differ a little. */
function isInFuture(timeMs: number, nowMs: number): boolean {
  return timeMs > nowMs + HOUR_MS;
}

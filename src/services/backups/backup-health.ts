/**
 * Says whether the backups of a volume have failed or are overdue.
 *
 * INVARIANT: it needs only the records and the clock. So any host notices a missing backup, even if the host
 * with the data is down or its schedule is stuck.
 */
import { isLargeLoss } from '../../lib/sharp-drops.js';
import { roundSize } from '../../lib/size.js';
import { type Period, periods } from '../../lib/time-schedule.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { count } from '../../lib/text.js';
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

/** An item of the documented field `backupProblems` of a volume. findings.ts adds the code and the advice. */
export interface BackupProblem {
  readonly kind:
    | 'damaged'
    | 'failed'
    | 'lost'
    | 'overdue'
    | 'schedule lost'
    | 'shrunk'
    | 'shrunk a little'
    | 'verification failed'
    | 'verification overdue'
    | 'retention failed';
  /** Completes a message that starts with "volume db: ". */
  readonly text: string;
  /** For `failed`: the project, if its whole backup has failed. */
  readonly project?: string;
  /** For `lost`: the repository that had the backup. */
  readonly repository?: string;
  /** For `schedule lost`: the options of the volume that bring it back, such as `backup=daily:7`. */
  readonly options?: readonly string[];
}

/** What is known about the backups of a volume now. */
export interface BackupHealth extends BackupSummary {
  readonly plan: BackupPlan;
  /** The most serious one is first. */
  readonly problems: readonly BackupProblem[];
}

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/**
 * `everyMs` is the longest time between two runs. `graceMs` is how late a run may finish: it takes time, and
 * it may wait for the runs of other volumes.
 */
const limits: Readonly<Record<Period, { readonly everyMs: number; readonly graceMs: number }>> = {
  hourly: { everyMs: HOUR_MS, graceMs: HOUR_MS },
  daily: { everyMs: DAY_MS, graceMs: 6 * HOUR_MS },
  weekly: { everyMs: 7 * DAY_MS, graceMs: DAY_MS },
  monthly: { everyMs: 31 * DAY_MS, graceMs: DAY_MS },
};

/** Never throws: a damaged default must not prevent Docker from listing volumes. */
export function backupHealthOf(records: CachedRecords, volume: VolumeRecord): BackupHealth {
  const defaults = knownDefault(records);
  const plan = backupPlanOf(volume, defaults);
  return { ...summaryOf(volume), plan, problems: problemsOf(volume, plan, defaults, Date.now()) };
}

/** Returns the health of each volume that has backups or should have them, by volume name. */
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

/**
 * Returns the summary after the user has changed these options. Turning a schedule off clears its failure.
 */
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

/**
 * Returns the summary after the user has released the current size drops. `isForGood` also releases future
 * ones.
 */
export function withReleasedDrops(summary: BackupSummary, isForGood: boolean): BackupSummary {
  const earlier = summary.releasedDrops === 'all' ? undefined : summary.releasedDrops;
  const releasedDrops = isForGood ? 'all' : (summary.drops?.at(-1)?.after ?? earlier);
  return { ...summary, drops: undefined, releasedDrops };
}

/** Returns the sequence number in this repository up to which the user has released all size drops. */
export function releasedUpTo(summary: BackupSummary, repositoryId: string): number {
  const released = summary.releasedDrops;
  if (released === 'all') return Infinity;
  return released?.repositoryId === repositoryId ? released.sequence : 0;
}

/** The text completes a message that starts with "volume db: ". */
export function describeDrop({ before, fromBytes, toBytes }: SizeDrop): string {
  const sizes = `from ${roundSize(fromBytes).text} to ${roundSize(toBytes).text}`;
  return `its files have shrunk ${sizes}, so backup ${before.id.slice(0, 8)} of ${before.at} does not expire`;
}

/**
 * Describes that the last backup is gone from its repository. Undefined if it is not, or if no schedule has
 * promised one.
 */
export function describeLoss(
  { last, lost }: Pick<BackupSummary, 'last' | 'lost'>,
  plan: BackupPlan,
): string | undefined {
  if (last !== undefined || lost === undefined || plan.schedule.size === 0) return undefined;
  return `its last backup is gone: repository ${lost.repository} no longer has that of ${lost.at}`;
}

/** Tells each large loss, but only the last small one: rotated logs have one each month. */
function describeDrops(drops: readonly SizeDrop[]): string | undefined {
  if (drops.length === 0) return undefined;
  const shown = drops.some(isLargeLoss) ? drops.filter(isLargeLoss) : drops.slice(-1);
  const others = drops.length - shown.length;
  const rest = others === 0 ? '' : `. The same holds for ${count(others, 'other backup')}`;
  return shown.map(describeDrop).join('. Also, ') + rest;
}

function problemsOf(
  volume: VolumeRecord,
  plan: BackupPlan,
  defaults: BackupDefaultRecord | null,
  nowMs: number,
): BackupProblem[] {
  if (volume.status !== 'ready') return [];
  const { drops, failure, formerSchedules, verifyFailure } = summaryOf(volume);
  const lost = lostSchedulesOf(formerSchedules, backupFields.of(volume), defaults);
  const texts: readonly (readonly [BackupProblem['kind'], string | undefined])[] = [
    ['damaged', describeDamage(volume)],
    [
      'verification failed',
      verifyFailure && `the verification of its backup failed ${describe(verifyFailure)}`,
    ],
    ['failed', failure && `its backup failed ${describe(failure)}`],
    ['lost', describeLoss(summaryOf(volume), plan)],
    ['overdue', describeLateBackup(volume, plan, nowMs)],
    ['schedule lost', lost.length === 0 ? undefined : `the restore has not brought back ${lost.join(' ')}`],
    [drops?.some(isLargeLoss) ? 'shrunk' : 'shrunk a little', describeDrops(drops ?? [])],
    ['verification overdue', describeLateVerification(volume, plan, nowMs)],
    ['retention failed', describeFailedRetention(volume, plan)],
  ];
  const project = failure?.project;
  return texts.flatMap(([kind, text]): BackupProblem[] => {
    if (text === undefined) return [];
    if (kind === 'schedule lost') return [{ kind, text, options: lost }];
    if (kind === 'lost') return [{ kind, text, repository: summaryOf(volume).lost?.repository ?? '' }];
    return [kind === 'failed' && project !== undefined ? { kind, text, project } : { kind, text }];
  });
}

function describe({ at, reason }: { readonly at: string; readonly reason: string }): string {
  return `at ${at}: ${reason}`;
}

function describeDamage(volume: VolumeRecord): string | undefined {
  const { damage, last } = summaryOf(volume);
  return damage && damage.repository === last?.repository ? damage.reason : undefined;
}

/** A single failure is not reported: a long backup of another host may have held the repository's lock. */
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

export function describeLast(at: string | undefined, nowMs: number): string {
  if (at === undefined) return 'there has been none yet';
  const last = `the last one is from ${at}`;
  return isInFuture(Date.parse(at), nowMs)
    ? `${last}, which is in the future, so a clock is or was wrong`
    : last;
}

/** Ignores a time in the future. It comes from a wrong clock, and would hide missing backups until then. */
export function isOverdue(period: Period, lastAt: string | undefined, since: string, nowMs: number): boolean {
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

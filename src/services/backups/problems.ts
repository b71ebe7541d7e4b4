/**
 * Says whether the backups of a volume or a project have failed or are overdue.
 *
 * INVARIANT: it needs only the records and the clock. So any host notices a missing backup, even if the host
 * with the data is down or its schedule is stuck.
 */
import { type Period, periods } from '../../lib/time-schedule.js';
import type { BackupPlan } from './backup-plan.js';
import type { Failure, Summary } from './summary.js';

/** The most serious one is first. */
const KINDS = [
  'damaged',
  'verification failed',
  'failed',
  'lost',
  'overdue',
  'schedule lost',
  'shrunk',
  'shrunk a little',
  'verification overdue',
  'retention failed',
] as const;

/** An item of the documented field `backupProblems` of a volume. findings.ts adds the code and the advice. */
export interface BackupProblem {
  readonly kind: (typeof KINDS)[number];
  /** Completes a message that starts with "volume db: ". */
  readonly text: string;
  /** For `failed`: the project, if its whole backup has failed. */
  readonly project?: string;
  /** For `lost`: the repository that had the backup. */
  readonly repository?: string;
  /** For `schedule lost`: the options of the volume that bring it back, such as `backup=daily:7`. */
  readonly options?: readonly string[];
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

export function bySeverity(one: BackupProblem, other: BackupProblem): number {
  return KINDS.indexOf(one.kind) - KINDS.indexOf(other.kind);
}

/** Returns the most serious one first. */
export function problemsOf(summary: Summary, plan: BackupPlan, nowMs: number): BackupProblem[] {
  const { failure, last, lost, retentionFailure, verifiedAt, verifyFailure } = summary;
  const { rehearsals, verification } = plan;
  const period = periods.find((one) => plan.schedule.has(one));
  const [owner, proof] = rehearsals ? ['its', 'rehearsal'] : ['the', 'verification of its backup'];
  const problems: BackupProblem[] = [];

  if (verifyFailure)
    problems.push({
      kind: 'verification failed',
      text: `${owner} ${proof} failed ${describe(verifyFailure)}`,
    });
  if (failure) {
    const { project } = failure;
    problems.push({
      kind: 'failed',
      text: `its backup failed ${describe(failure)}`,
      ...(project && { project }),
    });
  }
  if (period && lost && !last) {
    const text = `its last backup is gone: repository ${lost.repository} no longer has that of ${lost.at}`;
    problems.push({ kind: 'lost', text, repository: lost.repository });
  }
  if (period && isOverdue(period, last?.at, plan.since, nowMs))
    problems.push({
      kind: 'overdue',
      text: `its ${period} backup is overdue: ${describeLast(last?.at, nowMs)}`,
    });
  const awaitsProof = verification !== null && last !== undefined && rehearsals !== 'nothing';
  if (awaitsProof && isOverdue(verification, verifiedAt, plan.verificationSince, nowMs)) {
    const text = `${owner} ${verification} ${proof} is overdue: ${describeLast(verifiedAt, nowMs)}`;
    problems.push({ kind: 'verification overdue', text });
  }
  // A single failure is not reported: a long backup of another host may have held the repository's lock.
  if (period && retentionFailure && retentionFailure.count > 1) {
    const text = `the removal of its old backups has failed ${String(retentionFailure.count)} times, last ${describe(retentionFailure)}`;
    problems.push({ kind: 'retention failed', text });
  }
  return problems;
}

/**
 * True if the last proof has failed, and the user must act. Some projects can never run in a rehearsal, so
 * one that nobody has asked for counts only after another has worked.
 */
export function hasFailedProof({ verifiedAt, verifyFailure }: Summary, { rehearsals }: BackupPlan): boolean {
  if (verifyFailure === undefined || rehearsals === 'ended') return false;
  return rehearsals !== 'nothing' || (verifiedAt !== undefined && verifyFailure.lacksRoom !== true);
}

function describe({ at, reason }: Failure): string {
  return `at ${at}: ${reason}`;
}

function describeLast(at: string | undefined, nowMs: number): string {
  if (at === undefined) return 'there has been none yet';
  const last = `the last one is from ${at}`;
  return isInFuture(Date.parse(at), nowMs)
    ? `${last}, which is in the future, so a clock is or was wrong`
    : last;
}

/** Ignores a time in the future. It comes from a wrong clock, and would hide missing backups until then. */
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

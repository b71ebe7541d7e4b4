/**
 * Says whether the backups and proofs of a subject have failed or are overdue.
 *
 * INVARIANT: it needs only the records and the clock. So any host notices a missing backup, even if the host
 * with the data is down or its schedule is stuck.
 */
import { about, type Finding, note, wrong } from '../../lib/finding.js';
import { advice, command, joinAdvice } from '../../lib/remedy.js';
import { type Period, periods } from '../../lib/time-schedule.js';
import { hasFailedProof, objectOf, type Subject, wordsFor } from './subject.js';
import type { Failure } from './summary.js';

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

/** Returns what is wrong with its backups. A failure explains why a backup is late, and comes first. */
export function backupProblemsOf(subject: Subject, nowMs: number): Finding[] {
  const { name, plan, rank, summary, type } = subject;
  const { failure, last, lost, retentionFailure } = summary;
  const object = objectOf(subject);
  const [where, repo] = rank ? [` in repository ${plan.repository}`, ['--repo', plan.repository]] : ['', []];
  const create = command`docker openebs backup create ${wordsFor(subject)} ${repo}`;
  const period = periods.find((one) => plan.schedule.has(one));
  const problems: Finding[] = [];

  if (failure) {
    const what = `its backup${where} failed ${describe(failure)}`;
    const meanwhile = last ? `its last backup${where} is from ${last.at}` : `it has no backup${where}`;
    const { project } = failure;
    const retry = project === undefined ? create : command`docker openebs backup create --project ${project}`;
    const end = command`docker openebs volume update ${name} -o backup=none`;
    const todo = joinAdvice([
      advice`remove the cause, then: ${retry}`,
      type === 'volume' && project === undefined ? advice`If it needs no backups: ${end}` : '',
    ]);
    const key = project === undefined ? object : `volumes of project ${project}`;
    problems.push(about({ key }, wrong('backup-failed', object, what, todo, meanwhile)));
  }
  if (period && lost && !last) {
    const what = `its last backup is gone: repository ${lost.repository} no longer has that of ${lost.at}`;
    const todo = advice`check that the disk of the repository is mounted, and who can delete there. Then: ${create}`;
    const key = type === 'volume' ? `repository ${lost.repository}` : object;
    problems.push(about({ key }, wrong('backup-lost', object, what, todo)));
  }
  if (period && isOverdue(period, last?.at, plan.since, nowMs)) {
    const what = `its ${period} backup${where} is overdue: ${describeLast(last?.at, nowMs)}`;
    const todo = advice`check the host with its data, and "docker openebs operation ls". To see why it fails: ${create}`;
    problems.push(wrong('backup-overdue', object, what, todo));
  }
  // A single failure is not reported: a long backup of another host may have held the repository's lock.
  if (period && retentionFailure && retentionFailure.count > 1) {
    const what = `the removal of its old backups${where} has failed ${String(retentionFailure.count)} times, last ${describe(retentionFailure)}`;
    const todo = 'remove the cause before the repository is full. The next scheduled backup tries again';
    problems.push(wrong('retention-failed', object, what, todo));
  }
  return rank === 'further' ? problems.map((one) => about({ key: `${one.key}${where}` }, one)) : problems;
}

/** Returns what is wrong with its verifications or rehearsals, a failure first. */
export function proofProblemsOf(subject: Subject, nowMs: number): Finding[] {
  const { name, plan, summary, type } = subject;
  const { last, verifiedAt, verifyFailure } = summary;
  const { rehearsals, verification } = plan;
  const object = objectOf(subject);
  const verify = command`docker openebs backup verify ${wordsFor(subject)}`;
  const [owner, proof] = type === 'project' ? ['its', 'rehearsal'] : ['the', 'verification of its backup'];
  const problems: Finding[] = [];

  if (verifyFailure) {
    const end = command`docker openebs project protect ${name} -o backup-verify=none`;
    const todo = joinAdvice([
      advice`remove the cause, then: ${verify}`,
      type === 'project' && rehearsals !== 'ended' ? advice`To end its rehearsals: ${end}` : '',
    ]);
    const level = hasFailedProof(subject) ? wrong : note;
    const what = `${owner} ${proof} failed ${describe(verifyFailure)}`;
    problems.push(level('verification-failed', object, what, todo));
  }
  const awaitsProof = verification !== null && last !== undefined && rehearsals !== 'nothing';
  if (awaitsProof && isOverdue(verification, verifiedAt, plan.verificationSince, nowMs)) {
    const what = `${owner} ${verification} ${proof} is overdue: ${describeLast(verifiedAt, nowMs)}`;
    problems.push(wrong('verification-overdue', object, what, advice`to see why it fails: ${verify}`));
  }
  return problems;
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

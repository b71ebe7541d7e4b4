/**
 * Begins the proofs of the option `backup-verify`, one after the other: the verifications of the volumes that
 * this host controls, and the rehearsals of its protected projects.
 *
 * INVARIANT: the summary of a subject says what is due. So while nothing is, a check reads only from memory.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { periodNumber } from '../../../lib/time-schedule.js';
import { type DueRun, type Outcome, type Schedule, SCHEDULE_BACKOFF } from '../../../operations/schedules.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import type { BackupDeps } from '../deps.js';
import type { Rehearsals } from '../projects/rehearsal.js';
import { changeSummary } from '../projects/summaries.js';
import { objectOf, projectSubject, type Subject, volumeSubject } from '../subject.js';
import { failureOf } from '../summary.js';
import type { Verifications } from './verification.js';

export class ProofSchedules implements Schedule {
  readonly what = 'prove a backup';
  /** A proof downloads the whole backup. */
  readonly maxPauseMs = 86_400_000;
  readonly #deps: BackupDeps;
  readonly #verifications: Verifications;
  readonly #rehearsals: Rehearsals;

  constructor(deps: BackupDeps, verifications: Verifications, rehearsals: Rehearsals) {
    this.#deps = deps;
    this.#verifications = verifications;
    this.#rehearsals = rehearsals;
  }

  subjects(): string[] {
    const { projects, records } = this.#deps;
    return [
      ...projects.protectedHere().map(({ name }) => objectOf({ type: 'project', name })),
      ...records.volumes().map(({ name }) => objectOf({ type: 'volume', name })),
    ];
  }

  dueRun(key: string): DueRun | null {
    const subject = this.#find(key);
    if (subject === null || !needsProof(subject)) return null;
    const { repository, verification, verificationSince } = subject.plan;
    return {
      // A failed or canceled proof is repeated the next day, not the next week or month.
      period: verification === 'hourly' ? verification : 'daily',
      settings: JSON.stringify([subject.id, verification, verificationSince, repository]),
      run: (ctx) =>
        this.#prove(ctx, subject).catch((err: unknown) => {
          ctx.log.debug({ subject: key, err }, 'cannot prove the backup now: retrying');
          return 'postponed';
        }),
    };
  }

  #find(key: string): Subject | null {
    const { node, projects, records } = this.#deps;
    const [type, name = ''] = key.split(' ');
    if (type === 'project') {
      const project = projects.protectedHere().find((one) => one.name === name);
      return project ? projectSubject(this.#deps, project) : null;
    }
    const volume = records.readableVolume(name);
    return volume?.status === 'ready' && isControlledBy(volume, node) ? volumeSubject(records, volume) : null;
  }

  async #prove(ctx: Ctx, subject: Subject): Promise<Outcome> {
    if (hasJustFailed(subject)) return 'postponed';
    const { name, type } = subject;
    const beginning =
      type === 'project'
        ? this.#rehearsals.begin(ctx, { project: name })
        : this.#verifications.begin(ctx, { volume: name, readsAll: false });
    const begun = await beginning.catch((reason: unknown) => AppError.from(reason));
    ctx.signal.throwIfAborted();
    if (begun instanceof AppError) {
      await this.#reportFailure(ctx, subject, begun.message);
      return 'failed';
    }
    const { state } = await this.#deps.operations.awaitEnd(ctx, begun.id);
    // One that a user has canceled must not begin again soon.
    return state === 'failed' ? 'failed' : 'done';
  }

  #reportFailure(ctx: Ctx, { id, name, type }: Subject, reason: string): Promise<void> {
    if (type === 'volume') return this.#deps.reports.verificationFailed(ctx, { id, name }, reason);
    const rehearsalFailure = failureOf(reason);
    return changeSummary(ctx, this.#deps, { id, name }, (now) => ({ ...now, rehearsalFailure }));
  }
}

function needsProof({ plan, summary: { last, verifiedAt, verifyFailure } }: Subject): boolean {
  const { rehearsals, verification: period, verificationSince } = plan;
  if (period === null || last === undefined) return false;
  const isCurrent = (at: string | undefined) =>
    at !== undefined && periodNumber(period, new Date(at)) === periodNumber(period, new Date());
  // Those that nobody has asked for begin in the next period, also after a failure.
  if (rehearsals === 'nothing' && [verificationSince, verifyFailure?.at].some(isCurrent)) return false;
  return verifyFailure !== undefined || !isCurrent(verifiedAt);
}

/** The schedule's backoff does not cover a proof that a user or an earlier process has started. */
function hasJustFailed({ summary }: Subject): boolean {
  const ageMs = Date.now() - Date.parse(summary.verifyFailure?.at ?? '');
  return ageMs >= 0 && ageMs < SCHEDULE_BACKOFF.minMs;
}

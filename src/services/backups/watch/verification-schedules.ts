/**
 * Begins the verifications of the option `backup-verify`, on the controller of each volume, one after the
 * other.
 *
 * INVARIANT: the summary in the volume's record says what is due. So while nothing is, a check reads only
 * from memory.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { type Period, periodNumber } from '../../../lib/time-schedule.js';
import { type DueRun, type Outcome, type Schedule, SCHEDULE_BACKOFF } from '../../../operations/schedules.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { backupPlanOf } from '../backup-plan.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import type { BackupDeps } from '../deps.js';
import { knownDefault } from '../records.js';
import { summaryOf } from '../volume-fields.js';
import type { Verifications } from './verification.js';

/** The schedules of the volumes that this host controls. */
export class VerificationSchedules implements Schedule {
  readonly what = 'verify the backup of a volume';
  /** A verification downloads the whole backup. */
  readonly maxPauseMs = 86_400_000;
  readonly #deps: BackupDeps;
  readonly #verifications: Verifications;

  constructor(deps: BackupDeps, verifications: Verifications) {
    this.#deps = deps;
    this.#verifications = verifications;
  }

  subjects(): string[] {
    const backedUp = this.#deps.records.volumes().filter((volume) => summaryOf(volume).last !== undefined);
    return backedUp.map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const { node, records } = this.#deps;
    const volume = records.readableVolume(name);
    if (volume?.status !== 'ready' || !isControlledBy(volume, node)) return null;
    const { repository, verification: period } = backupPlanOf(volume, knownDefault(records));
    const { verifiedAt, verifyFailure } = summaryOf(volume);
    if (period === null || (!verifyFailure && isInCurrent(period, verifiedAt))) return null;
    return {
      // A failed or canceled verification is repeated the next day, not the next week or month.
      period: period === 'hourly' ? period : 'daily',
      settings: JSON.stringify([volume.id, period, repository]),
      run: (ctx) => this.#run(ctx, volume),
    };
  }

  async #run(ctx: Ctx, volume: VolumeRecord): Promise<Outcome> {
    if (hasJustFailed(volume)) return 'postponed';
    try {
      return await this.#verify(ctx, volume);
    } catch (err) {
      ctx.log.debug({ volume: volume.name, err }, 'cannot verify the backup of the volume now: retrying');
      return 'postponed';
    }
  }

  async #verify(ctx: Ctx, volume: VolumeRecord): Promise<Outcome> {
    const { operations, reports } = this.#deps;
    const begun = await this.#verifications
      .begin(ctx, { volume: volume.name, readsAll: false })
      .catch((reason: unknown) => AppError.from(reason));
    ctx.signal.throwIfAborted();
    if (begun instanceof AppError) {
      await reports.verificationFailed(ctx, volume, begun.message);
      return 'failed';
    }
    const { state } = await operations.awaitEnd(ctx, begun.id);
    // One that a user has canceled must not begin again soon.
    return state === 'failed' ? 'failed' : 'done';
  }
}

/**
 * Detects a recent failure of a verification that a user or an earlier process started. The schedule's
 * backoff does not cover those.
 */
function hasJustFailed(volume: VolumeRecord): boolean {
  const ageMs = Date.now() - Date.parse(summaryOf(volume).verifyFailure?.at ?? '');
  return ageMs >= 0 && ageMs < SCHEDULE_BACKOFF.minMs;
}

function isInCurrent(period: Period, time: string | undefined): boolean {
  return time !== undefined && periodNumber(period, new Date(time)) === periodNumber(period, new Date());
}

/**
 * Begins the verifications of the option `backup-verify`, on the controller of each volume, one after the other.
 *
 * INVARIANT: the summary in the volume's record says what is due. So while nothing is, a check reads only from memory.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { type Period, periodNumber } from '../../../lib/time-schedule.js';
import type { Operations } from '../../../operations/operations.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { VolumeDeps } from '../../../volumes/deps.js';
import { backupPlanOf } from '../../../volumes/records/backup-plan.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import { isDuplicateNode } from '../../../volumes/volume-errors.js';
import type { Reports } from './reports.js';
import type { Verifications } from './verification.js';

/** What the schedules work with. */
export interface VerificationSchedulesDeps extends Pick<VolumeDeps, 'node' | 'records' | 'duplicate'> {
  readonly verifications: Pick<Verifications, 'begin'>;
  readonly operations: Pick<Operations, 'awaitEnd'>;
  readonly reports: Pick<Reports, 'verificationFailed'>;
}

/** Follows the schedules of the volumes that this host controls. */
export class VerificationSchedules {
  readonly #deps: VerificationSchedulesDeps;
  /** When a user has canceled a verification, by volume ID. It must not begin again a minute later. */
  readonly #canceledAt = new Map<string, string>();

  constructor(deps: VerificationSchedulesDeps) {
    this.#deps = deps;
  }

  /** Runs the verifications that are due now. Never rejects. */
  async check(ctx: Ctx): Promise<void> {
    const { records } = this.#deps;
    if (!records.current || isDuplicateNode(this.#deps)) return;
    for (const { name } of records.volumes().filter(({ backups }) => backups?.last !== undefined)) {
      // The record may have changed while earlier volumes were handled.
      const volume = records.readableVolume(name);
      try {
        if (volume !== null && this.#isDue(volume)) await this.#verify(ctx, volume);
      } catch (err) {
        ctx.log.debug({ volume: name, err }, 'cannot verify the backup of the volume now: retrying');
      }
    }
  }

  #isDue(volume: VolumeRecord): boolean {
    const { node, records } = this.#deps;
    if (volume.status !== 'ready' || !isControlledBy(volume, node)) return false;
    const { verification: period } = backupPlanOf(volume, records.backupDefault());
    if (period === null) return false;
    const { verifiedAt, verifyFailure } = volume.backups ?? {};
    // A verification downloads the whole backup, so one that has failed waits for the next day.
    const retry = period === 'hourly' ? period : 'daily';
    if (isInCurrent(retry, this.#canceledAt.get(volume.id))) return false;
    return verifyFailure ? !isInCurrent(retry, verifyFailure.at) : !isInCurrent(period, verifiedAt);
  }

  async #verify(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { operations, reports, verifications } = this.#deps;
    const begun = await verifications
      .begin(ctx, { volume: volume.name, readsAll: false })
      .catch((reason: unknown) => AppError.from(reason));
    ctx.signal.throwIfAborted();
    if (begun instanceof AppError) return reports.verificationFailed(ctx, volume, begun.message);
    const { state } = await operations.awaitEnd(ctx, begun.id);
    if (state === 'canceled') this.#canceledAt.set(volume.id, new Date().toISOString());
    else this.#canceledAt.delete(volume.id);
  }
}

function isInCurrent(period: Period, time: string | undefined): boolean {
  return time !== undefined && periodNumber(period, new Date(time)) === periodNumber(period, new Date());
}

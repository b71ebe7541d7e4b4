/**
 * Follows the backup schedules of the volumes that this host controls. For each volume that is due (due.ts),
 * it asks the host that uses the volume to begin a backup (scheduled-backups.ts), and waits for its end.
 *
 * INVARIANTS
 * - While nothing is due, a check reads only from memory.
 * - A backup that is due begins or is reported as failed. Only another operation on its volume delays it.
 * - The clock of this host says what is due, also if another host runs the backup. With two clocks that
 *   differ, the backup could be repeated endlessly.
 * - A host that was off makes one backup, not all that it has missed.
 */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { formatSchedule } from '../../../lib/time-schedule.js';
import type { ScheduledAttempt, DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import { keyOf } from '../../../volumes/lookup.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import type { BackupDeps } from '../deps.js';
import { mayBeDue, repositoryOf, volumePlanOf } from './due.js';
import { beginRoute, canRunBackups } from './scheduled-backups.js';

/** The backup schedules of the volumes that this host controls. */
export class BackupSchedules implements Schedule {
  readonly what = 'make a scheduled backup';
  /** A long upload must not delay all other volumes. */
  readonly slotMs = 30 * 60_000;
  readonly #deps: BackupDeps;

  constructor(deps: BackupDeps) {
    this.#deps = deps;
  }

  subjects(): string[] {
    const { node, records } = this.#deps;
    const own = records.volumes().filter((volume) => isControlledBy(volume, node));
    return own.map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const { node, records } = this.#deps;
    const volume = records.readableVolume(name);
    if (!volume || !isControlledBy(volume, node) || !mayBeDue(this.#deps, volume, new Date())) return null;
    const plan = volumePlanOf(records, volume);
    const { pool } = volume.replicas[0];
    return {
      // Weekly and monthly periods start at the start of a day, so `daily` covers them.
      period: plan.schedule.has('hourly') ? 'hourly' : 'daily',
      settings: JSON.stringify([
        volume.id,
        formatSchedule(plan.schedule),
        repositoryOf(this.#deps.repositories, plan),
        pool,
      ]),
      run: (ctx, attempt) => this.#backUp(ctx, volume, attempt),
    };
  }

  async #backUp(ctx: Ctx, volume: VolumeRecord, { failAlso, failures }: ScheduledAttempt): Promise<Outcome> {
    const { records } = this.#deps;
    try {
      // Another volume of its project may be the cause, so after two failures this one is backed up
      // separately.
      const isAlone = failures >= 2;
      const id = await this.#requestBackup(ctx, volume, isAlone);
      const { state, volumes } = await this.#awaitEnd(ctx, id);
      // The run has written its time into these records, which say what is due.
      for (const { name } of volumes) await records.fetch(ctx, name);
      if (state !== 'succeeded') {
        for (const { name } of volumes) failAlso(name);
        const wasIncluded = volumes.some((one) => one.id === volume.id);
        return wasIncluded ? 'failed' : 'postponed';
      }
      // The operation may have been running already, for an earlier period or another repository.
      return this.dueRun(volume.name) === null ? 'done' : 'postponed';
    } catch (err) {
      ctx.signal.throwIfAborted();
      ctx.log.warn({ volume: volume.name, err }, 'cannot make a scheduled backup');
      return this.#reportFailure(ctx, volume, AppError.from(err).message);
    }
  }

  #awaitEnd(ctx: Ctx, id: string): Promise<OperationRecord> {
    const { operations, records } = this.#deps;
    return operations.awaitEnd(ctx, id, (now) => {
      if (canRunBackups(this.#deps, now.node)) return;
      const text = `host ${records.nodeName(now.node)} became unavailable during the backup: bring it back`;
      throw new AppError('unavailable', text);
    });
  }

  /**
   * Returns `failed` only if the failure was recorded for the user. If shared state is unavailable, the next
   * check retries.
   */
  async #reportFailure(ctx: Ctx, volume: VolumeRecord, reason: string): Promise<Outcome> {
    try {
      await this.#deps.reports.backupFailed(ctx, { volumes: [keyOf(volume)], reason });
      return 'failed';
    } catch {
      return 'postponed';
    }
  }

  async #requestBackup(ctx: Ctx, volume: VolumeRecord, isAlone: boolean): Promise<string> {
    const { link, maxHoldMs, node } = this.#deps;
    const due = { volume: keyOf(volume), isAlone, maxHoldMs, dueAt: new Date().toISOString() };
    const usingNode = volume.lastUse?.node ?? node;
    return link
      .request(ctx, canRunBackups(this.#deps, usingNode) ? usingNode : node, beginRoute, due)
      .catch((reason: unknown) => {
        // A backup without the files of its project is better than none.
        if (!hasCode(reason, 'unavailable')) throw reason;
        return link.request(ctx, node, beginRoute, due);
      });
  }
}

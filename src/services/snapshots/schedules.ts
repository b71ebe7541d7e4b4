/**
 * Takes and deletes the snapshots of the option `snapshots`, on the controller of each volume.
 * retention.ts says which stay.
 *
 * INVARIANTS
 * - The pool says what is due, so nothing is saved here, and a host that was off takes one snapshot, not all
 *   that it has missed.
 * - Only snapshots of the kind `schedule` are deleted, and never to make room for a new one. Those around a
 *   sharp drop in size stay.
 * - Between two full hours, a check reads only from memory.
 */
import type { Ctx } from '../../context.js';
import type { Snapshot, SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { expiredOf } from '../../lib/retention.js';
import {
  duePeriods,
  parseSchedule,
  type Period,
  type Schedule as TimeSchedule,
} from '../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule } from '../../operations/schedules.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isControlledBy, isRestoring } from '../../volumes/records/volume.js';
import { type HoldWatch, needsCure } from './hold-watch.js';
import { snapshotRetention } from './retention.js';
import { describeLongHold, MAX_HOLD_MS, remedyForLongHold } from './schedule-limits.js';
import type { SnapshotService } from './snapshot-service.js';
import { snapshotFields, type SnapshotFields } from './volume-fields.js';
import type { Core } from '../core.js';

/** The schedules of the volumes that this host controls. */
export class SnapshotSchedules implements Schedule {
  readonly what = 'follow the snapshot schedule of a volume';
  /** One volume after the other keeps the holds short. But a slow one must not delay the others. */
  readonly slotMs = 300_000;
  readonly #core: Core;
  readonly #snapshots: SnapshotService;
  readonly #holds: Pick<HoldWatch, 'cure'>;

  constructor(core: Core, snapshots: SnapshotService, holds: Pick<HoldWatch, 'cure'>) {
    this.#core = core;
    this.#snapshots = snapshots;
    this.#holds = holds;
  }

  subjects(): string[] {
    const volumes = this.#core.records.volumes();
    return volumes.filter((volume) => this.#isScheduled(volume)).map(({ name }) => name);
  }

  /**
   * Only the pool knows whether a snapshot is due. Checking hourly is enough, because every period starts on
   * the hour.
   */
  dueRun(name: string): DueRun | null {
    const volume = this.#core.records.readableVolume(name);
    if (!volume || !this.#isScheduled(volume)) return null;
    return {
      period: 'hourly',
      settings: `${volume.id} ${scheduleOf(volume)}`,
      run: (ctx) => this.#run(ctx, volume),
    };
  }

  #isScheduled(volume: VolumeRecord): boolean {
    return (
      scheduleOf(volume) !== '' &&
      volume.status === 'ready' &&
      !isRestoring(volume) &&
      isControlledBy(volume, this.#core.node)
    );
  }

  async #run(ctx: Ctx, volume: VolumeRecord): Promise<Outcome> {
    try {
      if (await this.#hasOperation(ctx, volume)) return 'postponed';
      return await this.#follow(ctx, volume, parseSchedule(scheduleOf(volume)) ?? new Map());
    } catch (err) {
      ctx.log.debug({ volume: volume.name, err }, 'cannot follow the schedule of the volume now: retrying');
      return 'postponed';
    }
  }

  /**
   * True if an operation has reserved the volume, or is taking a snapshot of it. An earlier process may have
   * started that snapshot for this schedule.
   */
  async #hasOperation(ctx: Ctx, { id, reservation }: VolumeRecord): Promise<boolean> {
    const all = await this.#core.operations.running(ctx);
    const running = all.filter(({ volumes }) => volumes.some((one) => one.id === id));
    return running.some((one) => one.kind === 'snapshot' || one.id === reservation?.operation);
  }

  async #follow(ctx: Ctx, volume: VolumeRecord, schedule: TimeSchedule): Promise<Outcome> {
    const skip = await this.#takeIfDue(ctx, volume, schedule).then(
      () => undefined,
      (reason: unknown) => ({ at: new Date().toISOString(), reason: AppError.from(reason).message }),
    );
    ctx.signal.throwIfAborted();
    await this.#recordSkip(ctx, volume, skip);
    const deleting = this.#deleteExpired(ctx, volume);
    // If the snapshot failed, the deletion may fail for the same cause. That is ignored, because the retry
    // repeats both.
    await (skip === undefined ? deleting : deleting.catch(() => undefined));
    return skip === undefined ? 'done' : 'failed';
  }

  async #takeIfDue(ctx: Ctx, volume: VolumeRecord, schedule: TimeSchedule): Promise<void> {
    const due = duePeriods(schedule, await this.#scheduled(ctx, volume.name), new Date());
    if (due.length > 0) await this.#take(ctx, volume, due);
  }

  /** A burst of writes can fragment a volume between two checks of `HoldWatch`. */
  async #estimateAfterCure(ctx: Ctx, volume: VolumeRecord): Promise<SnapshotCost> {
    const estimate = () => this.#snapshots.estimate(ctx, [volume.name]);
    const cost = await estimate();
    if (!needsCure(cost)) return cost;
    // The hold may be short enough without the cure.
    await this.#holds.cure(ctx, volume).catch((err: unknown) => {
      ctx.log.warn({ volume: volume.name, err }, 'cannot defragment a volume');
    });
    return estimate();
  }

  async #take(ctx: Ctx, volume: VolumeRecord, periods: readonly Period[]): Promise<void> {
    const { name } = volume;
    const { operations } = this.#core;
    const cost = await this.#estimateAfterCure(ctx, volume);
    if (cost.holdMs > MAX_HOLD_MS)
      throw new AppError('conflict', `${describeLongHold(cost)}. ${remedyForLongHold(name, cost)}`);
    const request = {
      volumes: [name],
      subject: name,
      kind: 'schedule',
      periods,
      maxHoldMs: MAX_HOLD_MS,
    } as const;
    const { id } = await this.#snapshots.begin(ctx, request);
    const { state, error } = await operations.awaitEnd(ctx, id);
    if (state !== 'succeeded') throw new AppError('conflict', error || 'the snapshot was canceled');
  }

  async #recordSkip(
    ctx: Ctx,
    volume: VolumeRecord,
    snapshotSkip: SnapshotFields['snapshotSkip'],
  ): Promise<void> {
    const { events, records } = this.#core;
    if (snapshotSkip === undefined && snapshotFields.of(volume).snapshotSkip === undefined) return;
    if (snapshotSkip !== undefined) {
      const { reason } = snapshotSkip;
      ctx.log.warn({ volume: volume.name, reason }, 'skipped a scheduled snapshot');
      events.note({ type: 'snapshot', action: 'skip', actorId: volume.name, attributes: { reason } });
    }
    await records.change(ctx, volume, (now) =>
      scheduleOf(now) === '' ? now : snapshotFields.with(now, { snapshotSkip }),
    );
  }

  /** Reads the schedule again, because the user may have raised a number just now. */
  async #deleteExpired(ctx: Ctx, { id, name }: VolumeRecord): Promise<void> {
    const { records } = this.#core;
    const volume = await records.fetch(ctx, name);
    if (volume?.id !== id) return;
    const retention = snapshotRetention(records, volume, await this.#snapshots.list(ctx, name));
    for (const expired of expiredOf(retention)) await this.#snapshots.remove(ctx, name, expired.name);
  }

  async #scheduled(ctx: Ctx, name: string): Promise<Snapshot[]> {
    return (await this.#snapshots.list(ctx, name)).filter(({ kind }) => kind === 'schedule');
  }
}

function scheduleOf(volume: VolumeRecord): string {
  return snapshotFields.of(volume).snapshotSchedule;
}

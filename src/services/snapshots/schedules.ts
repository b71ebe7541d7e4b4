/**
 * Takes and deletes the snapshots of the option `snapshots`, on the controller of each volume. lib/time-schedule.ts decides.
 *
 * INVARIANTS
 * - The store says what is due, so nothing is saved here, and a host that was off takes one snapshot, not all that it has missed.
 * - Only snapshots of the kind `schedule` are deleted, and never to make room for a new one. Those around a sharp drop in size stay.
 * - Between two full hours, a check reads only from memory.
 */
import type { Ctx } from '../../context.js';
import { dataBytesOf, type Snapshot } from '../../dataplane/pools/snapshots.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { AppError } from '../../errors.js';
import { copiesKeptForDrops } from '../../lib/sharp-drops.js';
import { sleep } from '../../lib/sleep.js';
import {
  duePeriods,
  expiredCopies,
  parseSchedule,
  type Period,
  periodNumber,
  type Schedule,
} from '../../lib/time-schedule.js';
import type { Operations } from '../../operations/operations.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import { isControlledBy, isRestoring } from '../../volumes/records/volume.js';
import { isBeingCopied } from '../../volumes/requests/cloning.js';
import { isDuplicateNode } from '../../volumes/volume-errors.js';
import { describeLongHold, MAX_HOLD_MS, remedyForLongHold } from './schedule-limits.js';
import type { SnapshotService } from './snapshot-service.js';

/** What the schedules work with. */
export interface SchedulesDeps extends Pick<VolumeDeps, 'node' | 'records' | 'duplicate'> {
  readonly snapshots: SnapshotService;
  readonly operations: Pick<Operations, 'list' | 'awaitEnd'>;
  readonly events: Pick<OwnEvents, 'note'>;
}

/** What this process has last done for a volume. */
interface Check {
  /** The schedule and the hour for which it was. */
  readonly subject: string;
  /** When to repeat it, by the monotonic clock. */
  readonly repeatAtMs: number;
}

const RETRY_MS = 600_000;
/** One volume after the other keeps the holds short. But one that takes longer than this must not delay the others. */
const MAX_WAIT_MS = 300_000;

/** Follows the schedules of the volumes that this host controls. */
export class SnapshotSchedules {
  readonly #deps: SchedulesDeps;
  /** This field and the next have volume IDs as keys. */
  readonly #checks = new Map<string, Check>();
  readonly #busy = new Set<string>();

  constructor(deps: SchedulesDeps) {
    this.#deps = deps;
  }

  /** Does what is due now. Never rejects. */
  async check(ctx: Ctx): Promise<void> {
    const { node, records } = this.#deps;
    if (!records.current || isDuplicateNode(this.#deps)) return;
    const isScheduled = (volume: VolumeRecord) =>
      volume.snapshotSchedule !== '' &&
      volume.status === 'ready' &&
      !isRestoring(volume) &&
      isControlledBy(volume, node);
    const volumes = records.volumes().filter(isScheduled);
    const ids = new Set(volumes.map(({ id }) => id));
    for (const id of this.#checks.keys()) if (!ids.has(id)) this.#checks.delete(id);
    for (const { id, name } of volumes) {
      // The schedule may have changed while earlier volumes were handled.
      const volume = records.readableVolume(name);
      if (volume?.id !== id || !isScheduled(volume) || !this.#needsCheck(volume)) continue;
      const finished = new AbortController();
      void this.#checkVolume(ctx, volume).finally(() => {
        finished.abort();
      });
      await sleep(MAX_WAIT_MS, finished.signal);
    }
  }

  #needsCheck(volume: VolumeRecord): boolean {
    const last = this.#checks.get(volume.id);
    const isDone = last?.subject === subjectOf(volume) && performance.now() < last.repeatAtMs;
    return !isDone && !this.#busy.has(volume.id);
  }

  /** Never rejects. */
  async #checkVolume(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const subject = subjectOf(volume);
    this.#busy.add(volume.id);
    try {
      if (await this.#hasOperation(ctx, volume)) return;
      const isComplete = await this.#follow(ctx, volume, parseSchedule(volume.snapshotSchedule) ?? new Map());
      this.#checks.set(volume.id, {
        subject,
        repeatAtMs: isComplete ? Infinity : performance.now() + RETRY_MS,
      });
    } catch (err) {
      ctx.log.debug({ volume: volume.name, err }, 'cannot follow the schedule of the volume now: retrying');
    } finally {
      this.#busy.delete(volume.id);
    }
  }

  /** The operation may be the snapshot that an earlier process has begun for this schedule. One that has released the volume is no obstacle. */
  async #hasOperation(ctx: Ctx, { id, reservation }: VolumeRecord): Promise<boolean> {
    const all = await this.#deps.operations.list(ctx);
    const running = all.filter(
      ({ state, volumes }) => state === 'running' && volumes.some((one) => one.id === id),
    );
    return running.some((one) => one.kind === 'snapshot' || one.id === reservation?.operation);
  }

  /** Returns false if it has skipped a snapshot. */
  async #follow(ctx: Ctx, volume: VolumeRecord, schedule: Schedule): Promise<boolean> {
    const skip = await this.#takeIfDue(ctx, volume, schedule).then(
      () => undefined,
      (reason: unknown) => ({ at: new Date().toISOString(), reason: AppError.from(reason).message }),
    );
    ctx.signal.throwIfAborted();
    await this.#recordSkip(ctx, volume, skip);
    const deleting = this.#deleteExpired(ctx, volume);
    // What has prevented the snapshot may prevent this too. The retry repeats both.
    await (skip === undefined ? deleting : deleting.catch(() => undefined));
    return skip === undefined;
  }

  async #takeIfDue(ctx: Ctx, { name }: VolumeRecord, schedule: Schedule): Promise<void> {
    const due = duePeriods(schedule, await this.#scheduled(ctx, name), new Date());
    if (due.length > 0) await this.#take(ctx, name, due);
  }

  async #take(ctx: Ctx, name: string, periods: readonly Period[]): Promise<void> {
    const { operations, snapshots } = this.#deps;
    const cost = await snapshots.estimate(ctx, [name]);
    if (cost.holdMs > MAX_HOLD_MS)
      throw new AppError('conflict', `${describeLongHold(cost)}. ${remedyForLongHold(name, cost)}`);
    const request = {
      volumes: [name],
      subject: name,
      kind: 'schedule',
      periods,
      maxHoldMs: MAX_HOLD_MS,
    } as const;
    const { id } = await snapshots.begin(ctx, request);
    const { state, error } = await operations.awaitEnd(ctx, id);
    if (state !== 'succeeded') throw new AppError('conflict', error || 'the snapshot was canceled');
  }

  async #recordSkip(
    ctx: Ctx,
    volume: VolumeRecord,
    snapshotSkip: VolumeRecord['snapshotSkip'],
  ): Promise<void> {
    const { events, records } = this.#deps;
    if (snapshotSkip === undefined && volume.snapshotSkip === undefined) return;
    if (snapshotSkip !== undefined) {
      const { reason } = snapshotSkip;
      ctx.log.warn({ volume: volume.name, reason }, 'skipped a scheduled snapshot');
      events.note({ type: 'snapshot', action: 'skip', actorId: volume.name, attributes: { reason } });
    }
    await records.change(ctx, volume, (now) =>
      now.snapshotSchedule === '' ? now : { ...now, snapshotSkip },
    );
  }

  /** Reads the schedule again, because the user may have raised a number just now. */
  async #deleteExpired(ctx: Ctx, { id, name }: VolumeRecord): Promise<void> {
    const { records, snapshots } = this.#deps;
    const volume = await records.fetch(ctx, name);
    const schedule = volume?.id === id ? parseSchedule(volume.snapshotSchedule) : null;
    if (schedule === null) return;
    const origins = new Set(
      records
        .volumes()
        .filter(isBeingCopied)
        .map(({ from }) => from),
    );
    const scheduled = await this.#scheduled(ctx, name);
    const kept = copiesKeptForDrops(scheduled, dataBytesOf);
    for (const expired of expiredCopies(schedule, scheduled))
      if (!kept.has(expired) && !origins.has(`${name}@${expired.name}`))
        await snapshots.remove(ctx, name, expired.name);
  }

  async #scheduled(ctx: Ctx, name: string): Promise<Snapshot[]> {
    return (await this.#deps.snapshots.list(ctx, name)).filter(({ kind }) => kind === 'schedule');
  }
}

/** Each longer period begins with an hour, so nothing becomes due while this stays the same. */
function subjectOf({ snapshotSchedule }: VolumeRecord): string {
  return `${snapshotSchedule} ${String(periodNumber('hourly', new Date()))}`;
}

/**
 * Watches how long a snapshot would hold the writers of each volume that this host stores. That time grows by
 * itself. Where the pool shares blocks, it grows with the fragments of the data, and the pool cures them.
 * Elsewhere it grows with the data, and goes into the volume's record, from which `status` warns.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { sleep } from '../../lib/sleep.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import { isControlledBy, isShared, poolOf, replicaOf } from '../../volumes/records/volume.js';
import type { Core } from '../core.js';
import { copyHoldMsOf, MAX_HOLD_MS } from './schedule-limits.js';
import { snapshotFields } from './volume-fields.js';

/** A little less than the pace of the task on an idle host. */
const EVERY_MS = 4 * 60_000;
/** Lets the snapshot that has interrupted a cure finish. */
const AFTER_INTERRUPTION_MS = 15_000;
/** No lower, because snapshots keep all that is rewritten. */
const CURE = { aboveMs: MAX_HOLD_MS / 2, toMs: (MAX_HOLD_MS * 3) / 8 };
/** A shorter hold is far from each limit, also in the sum of a project. */
const MIN_RECORDED_MS = 100;
/** The record follows only such changes. So it is seldom written, and a warning does not come and go. */
const [RISE, FALL] = [1.05, 0.8];

export function needsCure({ holdMs, isFragmented }: SnapshotCost): boolean {
  return isFragmented === true && holdMs > CURE.aboveMs;
}

export class HoldWatch {
  readonly #core: Core;
  readonly #queue: WorkQueue;
  /** The names of the volumes that no host used at their last check. */
  readonly #unused = new Set<string>();

  /** Its work ends when `life` aborts. */
  constructor(life: Ctx, core: Core) {
    this.#core = core;
    this.#queue = new WorkQueue(life, {
      what: 'prepare a volume for short snapshots',
      run: (name) => this.#check(life, name),
      backoff: { minMs: EVERY_MS, maxMs: 3_600_000 },
      concurrency: 1,
      slotMs: 10_000,
      isPolled: true,
    });
  }

  /** Starts the checks that are due. A cure can take minutes, so only tests wait for the result. */
  async checkAll(): Promise<void> {
    const { records } = this.#core;
    if (!records.current) return;
    const watched = records.volumes().filter((volume) => this.#isWatched(volume));
    const names = new Set(watched.map(({ name }) => name));
    this.#queue.keepOnly((name) => names.has(name));
    for (const name of this.#unused) if (!names.has(name)) this.#unused.delete(name);
    const due = [...names].filter((name) => !this.#queue.has(name));
    for (const name of due) this.#queue.add(name);
    await Promise.all(due.map((name) => this.#queue.untilIdle(name)));
  }

  /** Rewrites the worst fragments of a volume that this host controls. Goes on after another snapshot. */
  async cure(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    while ((await this.#defragment(ctx, volume)) === 'interrupted')
      await sleep(AFTER_INTERRUPTION_MS, ctx.signal);
  }

  #isWatched(volume: VolumeRecord): boolean {
    const { node, records } = this.#core;
    if (volume.status !== 'ready' || isShared(volume) || !isControlledBy(volume, node)) return false;
    return records.usedBy(volume) !== undefined || snapshotFields.of(volume).copyHold !== undefined;
  }

  async #check(ctx: Ctx, name: string): Promise<NextRun> {
    const { pools, records } = this.#core;
    const volume = records.readableVolume(name);
    if (!volume || !this.#isWatched(volume)) return null;
    if (records.usedBy(volume) === undefined) {
      // Not at the first check, because its containers may only be restarting.
      if (this.#unused.has(name)) await this.#record(ctx, volume, 0);
      this.#unused.add(name);
      return EVERY_MS;
    }
    this.#unused.delete(name);
    const pool = poolOf(pools, volume);
    const cost = await pool.snapshots.estimate(ctx, replicaOf(volume));
    await this.#record(ctx, volume, (await pool.sharesBlocks()) ? 0 : (cost.usualHoldMs ?? cost.holdMs));
    if (needsCure(cost)) await this.#defragment(ctx, volume);
    return EVERY_MS;
  }

  async #defragment(ctx: Ctx, volume: VolumeRecord): Promise<'ended' | 'interrupted' | undefined> {
    const { pools, snapshotSpace, targets } = this.#core;
    const pool = poolOf(pools, volume);
    await targets.startKeeper(ctx);
    const result = await pool.snapshots.defragment?.(ctx, replicaOf(volume), CURE.toMs);
    snapshotSpace.released(pool.name);
    return result;
  }

  async #record(ctx: Ctx, volume: VolumeRecord, ms: number): Promise<void> {
    const recordedMs = copyHoldMsOf(volume);
    if (ms > FALL * recordedMs && ms < RISE * recordedMs) return;
    const copyHold = ms < MIN_RECORDED_MS ? undefined : { pool: replicaOf(volume).pool, ms };
    if (copyHold ?? snapshotFields.of(volume).copyHold)
      await this.#core.records.change(ctx, volume, (now) => snapshotFields.with(now, { copyHold }));
  }
}

/**
 * One attempt to take a snapshot of several volumes at one point in time: pause all writers, capture all,
 * resume the writers, and only then commit the captures, or keep them private.
 *
 * INVARIANTS
 * - All that can be slow happens before the freeze or after the thaw.
 * - The freeze ends if it lasts much longer than allowed, or if its captures make no progress.
 */
import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../context.js';
import type { Progress } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import { requireVolume } from '../../volumes/lookup.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import type { Core } from '../core.js';
import { type SharedLabel, VolumeCapture } from './capture.js';
import type { PrivateSnapshot } from './private-snapshots.js';
import { remedyForLongHold } from './schedule-limits.js';

export interface AttemptPlan {
  readonly volumes: readonly VolumeKey[];
  readonly label: Omit<SharedLabel, 'createdAt'>;
  readonly maxHoldMs: number | undefined;
  /** Tells users how to allow a longer hold, such as `take it with --yes`. */
  readonly consent: string;
  readonly progress: Progress;
}

/** When the captures were taken, and for how long their writers have waited. */
interface Taken {
  readonly createdAt: string;
  readonly heldMs: number;
}

/** Saves the capture of one volume. */
type Save = (part: VolumeCapture, taken: Taken) => Promise<unknown>;

const RENEW_MS = 1000;
/**
 * An estimate can be wrong. A freeze is given up when it has lasted this many times as long, and `graceMs`
 * more.
 */
const OVERRUN = { factor: 3, graceMs: 2000 };
/**
 * A capture counts as stalled if it copies nothing for this long. A longer estimate raises the limit, because
 * completing a draft reports no progress.
 */
const STALL_MS = 30_000;

/**
 * Takes the snapshot. After a failure, some of the volumes may have it.
 * @throws `unavailable` if another attempt may succeed
 */
export async function attemptSnapshot(ctx: Ctx, core: Core, plan: AttemptPlan): Promise<void> {
  await new Attempt(ctx, core, plan).commit();
}

/** Like `attemptSnapshot`, but keeps the captures as private copies. They end with `ctx.signal`. */
export async function attemptPrivateSnapshot(
  ctx: Ctx,
  core: Core,
  plan: AttemptPlan,
): Promise<PrivateSnapshot> {
  return new Attempt(ctx, core, plan).keep();
}

class Attempt {
  /** Its signal also aborts at the first failure of any part, and at the end. */
  readonly #ctx: Ctx;
  readonly #over = new AbortController();
  readonly #core: Core;
  readonly #plan: AttemptPlan;
  #parts: readonly VolumeCapture[] = [];
  #isSaved = false;

  constructor(ctx: Ctx, core: Core, plan: AttemptPlan) {
    this.#ctx = { ...ctx, signal: AbortSignal.any([ctx.signal, this.#over.signal]) };
    this.#core = core;
    this.#plan = plan;
  }

  async commit(): Promise<void> {
    await this.#run((part, { createdAt, heldMs }) => part.commit({ ...this.#plan.label, createdAt }, heldMs));
    await this.#end();
  }

  async keep(): Promise<PrivateSnapshot> {
    const { createdAt } = await this.#run((part) => part.keep());
    return {
      takenAt: createdAt,
      copies: this.#parts.map(({ controller, key }) => ({ node: controller, key })),
      signal: this.#ctx.signal,
      [Symbol.asyncDispose]: () => this.#end(),
    };
  }

  /** After a success, the renewals go on until `#end`. */
  async #run(save: Save): Promise<Taken> {
    const attempt = randomBytes(8).toString('hex');
    this.#parts = await Promise.all(this.#plan.volumes.map((volume) => this.#findPart(volume, attempt)));
    for (const part of this.#parts) {
      void this.#repeat(() => part.renewPause());
      void this.#repeat(() => this.#renewCapture(part));
    }
    try {
      // The writers must not wait for a capture that does not end.
      return await unlessAborted(this.#take(save), this.#ctx.signal);
    } catch (reason) {
      const error = AppError.from(this.#over.signal.aborted ? this.#over.signal.reason : reason);
      await this.#end();
      throw error;
    }
  }

  async #findPart(key: VolumeKey, attempt: string): Promise<VolumeCapture> {
    const { kind, name } = this.#plan.label;
    // Reads the volume before the attachment. So a new attachment is either seen here, or detected later as a
    // change of the volume's record.
    const volume = await requireVolume(this.#ctx, this.#core, key);
    await this.#core.records.fetch(this.#ctx, volume.name);
    const request = { attempt, name, isRoutine: kind === 'schedule', isUrgent: false };
    return new VolumeCapture(this.#ctx, this.#core, volume, request);
  }

  async #end(): Promise<void> {
    this.#over.abort();
    await Promise.all(this.#parts.flatMap((part) => [part.cancelPause(), part.discard()]));
  }

  async #take(save: Save): Promise<Taken> {
    const parts = this.#parts;
    const forAll = (some: readonly VolumeCapture[], work: (part: VolumeCapture) => Promise<unknown>) =>
      Promise.all(some.map(work));
    await forAll(parts, async (part) => {
      // The pause comes first, because its sync makes the cost exact.
      await part.pause();
      await part.prepare();
      await part.measureData();
    });
    const mounted = parts.filter(({ isMounted }) => isMounted);
    const unmounted = parts.filter(({ isMounted }) => !isMounted);
    this.#rejectLongHold(mounted);

    await failPoint('before snapshot freeze');
    const [createdAt, frozenAtMs] = [new Date().toISOString(), performance.now()];
    void this.#repeat(this.#limitHold(mounted));
    await forAll(mounted, (part) => part.freeze());
    await failPoint('after snapshot freeze');
    await forAll(mounted, (part) => part.capture());
    await forAll(mounted, (part) => part.endPause());
    const heldMs = performance.now() - frozenAtMs;
    await failPoint('after snapshot thaw');
    await forAll(mounted, (part) => part.rejectIfAttachedAgain());

    // Their data does not change, so no writer has to wait for their copies.
    await forAll(unmounted, async (part) => {
      await part.capture();
      // A start that waits for the end of the pause attaches the volume at once.
      await part.rejectIfAttachedAgain();
      await part.endPause();
    });
    await forAll(parts, (part) => save(part, { createdAt, heldMs: part.isMounted ? heldMs : 0 }));
    this.#isSaved = true;
    return { createdAt, heldMs };
  }

  #rejectLongHold(mounted: readonly VolumeCapture[]): void {
    const { maxHoldMs = Infinity } = this.#plan;
    if (sumOf(mounted, ({ cost }) => cost?.holdMs ?? 0) <= maxHoldMs) return;
    const text = `the snapshot would hold the writers of ${namesOf(mounted)} for more than ${String(maxHoldMs / 1000)} s: ${this.#plan.consent}, or stop the containers first`;
    const [slowest] = mounted.toSorted((one, other) => (other.cost?.holdMs ?? 0) - (one.cost?.holdMs ?? 0));
    const remedy = slowest?.cost ? remedyForLongHold(slowest.name, slowest.cost) : '';
    throw new AppError('conflict', [text, remedy].filter(Boolean).join('. '));
  }

  /** Returns a check that rejects if the writers have waited for too long since this call. */
  #limitHold(mounted: readonly VolumeCapture[]): () => Promise<void> {
    const { maxHoldMs = Infinity } = this.#plan;
    const stallMs = Math.max(STALL_MS, OVERRUN.factor * sumOf(mounted, ({ cost }) => cost?.holdMs ?? 0));
    const sinceMs = performance.now();
    let moved = { doneBytes: 0, atMs: sinceMs };
    const giveUp = (why: string) =>
      Promise.reject(new AppError('conflict', `the snapshot of ${namesOf(mounted)} was given up, ${why}`));
    return async () => {
      if (!mounted.some(({ isHeld }) => isHeld)) return;
      const [doneBytes, atMs] = [sumOf(mounted, (part) => part.doneBytes), performance.now()];
      if (doneBytes > moved.doneBytes) moved = { doneBytes, atMs };
      if (atMs - sinceMs > OVERRUN.factor * maxHoldMs + OVERRUN.graceMs)
        await giveUp(
          `because it held the writers for much longer than expected: ${this.#plan.consent}, or wait until the disk is less busy`,
        );
      if (atMs - moved.atMs > stallMs)
        await giveUp(
          'because it made no progress: check the disk of the pool, and that the container openebs-keeper is not paused',
        );
    };
  }

  async #renewCapture(part: VolumeCapture): Promise<void> {
    if (part.cost === null) return;
    await part.renewCapture();
    const totalBytes = sumOf(this.#parts, ({ cost, doneBytes }) => Math.max(cost?.copyBytes ?? 0, doneBytes));
    const doneBytes = sumOf(this.#parts, (one) => one.doneBytes);
    if (totalBytes > 0 && !this.#isSaved) this.#plan.progress(doneBytes, totalBytes);
  }

  /** Runs the task each second until the attempt is over. A failure ends the attempt. */
  async #repeat(task: () => Promise<void>): Promise<void> {
    const { signal } = this.#ctx;
    for (;;) {
      await sleep(RENEW_MS, signal);
      if (signal.aborted) return;
      await task().catch((reason: unknown) => {
        this.#over.abort(reason);
      });
    }
  }
}

function namesOf(parts: readonly VolumeCapture[]): string {
  return parts.map(({ name }) => name).join(', ');
}

function sumOf(parts: readonly VolumeCapture[], read: (part: VolumeCapture) => number): number {
  return parts.reduce((sum, part) => sum + read(part), 0);
}

/**
 * One attempt to take a snapshot of several volumes at one point in time: pause all writers, capture all,
 * resume the writers, and only then commit the captures, or keep them private.
 *
 * INVARIANTS
 * - A capture counts only if its pause has held to its end, and no host has attached the volume meanwhile.
 * - All that can be slow happens before the freeze or after the thaw.
 * - The freeze ends if it lasts much longer than allowed, or if its captures make no progress.
 * - The other hosts keep a pause or a capture only while this one renews it.
 */
import { randomBytes } from 'node:crypto';
import { type Ctx, withDeadline } from '../../context.js';
import { InterruptedError } from '../../dataplane/file-systems/freezer.js';
import type { Progress, SnapshotCost, SnapshotLabel } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf } from '../../volumes/records/growth.js';
import type { VolumeKey } from '../../volumes/records/volume-records.js';
import { keyOf, requireVolume } from '../../volumes/lookup.js';
import { runningController, runningUser } from './hosts.js';
import type { PrivateSnapshot } from './private-snapshots.js';
import { remedyForLongHold } from './schedule-limits.js';
import {
  type AttemptKey,
  beginPauseRoute,
  captureRoute,
  commitRoute,
  discardRoute,
  keepRoute,
  measureDataRoute,
  type PauseAction,
  pauseRoute,
  prepareRoute,
  renewCaptureRoute,
} from './routes.js';
import type { Core } from '../core.js';

export interface AttemptPlan {
  readonly volumes: readonly VolumeKey[];
  readonly label: Omit<SnapshotLabel, 'createdAt' | 'fileSystemBytes' | 'dataBytes'>;
  readonly maxHoldMs: number | undefined;
  /** Tells users how to allow a longer hold, such as `take it with --yes`. */
  readonly consent: string;
  readonly progress: Progress;
}

/** One volume of an attempt. */
interface Part {
  readonly key: AttemptKey;
  /** As it was before the pause. */
  readonly volume: VolumeRecord;
  readonly controller: string;
  /** The host that uses the volume, or else its controller, which can attach it without etcd. */
  readonly pausedOn: string;
  /**
   * `begun`: the request to pause has not returned yet. `ending`: the pause may be gone, so a failed renewal
   * is ignored.
   */
  pause: 'begun' | 'held' | 'ending' | 'ended';
  isMounted: boolean;
  /** Null until its capture is prepared. */
  cost: SnapshotCost | null;
  doneBytes: number;
  dataBytes?: number | undefined;
}

/** When the captures were taken, and for how long their writers have waited. */
interface Taken {
  readonly createdAt: string;
  readonly heldMs: number;
}

/** Saves the capture of one volume. */
type Save = (part: Part, taken: Taken) => Promise<unknown>;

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
/** How long to try to tell other hosts that the attempt is over. They also find that out by themselves. */
const CLEAN_UP_MS = 3000;

/**
 * Takes the snapshot. After a failure, some of the volumes may have it.
 * @throws `unavailable` if another attempt may succeed
 */
export async function attemptSnapshot(ctx: Ctx, core: Core, plan: AttemptPlan): Promise<void> {
  await (await createAttempt(ctx, core, plan)).commit();
}

/** Like `attemptSnapshot`, but keeps the captures as private copies. They end with `ctx.signal`. */
export async function attemptPrivateSnapshot(
  ctx: Ctx,
  core: Core,
  plan: AttemptPlan,
): Promise<PrivateSnapshot> {
  return (await createAttempt(ctx, core, plan)).keep();
}

async function createAttempt(ctx: Ctx, core: Core, plan: AttemptPlan): Promise<Attempt> {
  const attempt = randomBytes(8).toString('hex');
  const parts = await Promise.all(plan.volumes.map((volume) => findPart(ctx, core, { volume, attempt })));
  return new Attempt(ctx, core, plan, parts);
}

async function findPart(ctx: Ctx, core: Core, key: AttemptKey): Promise<Part> {
  // Reads the volume before the attachment. So a new attachment is either seen here, or detected later as a
  // change of the volume's record.
  const volume = await requireVolume(ctx, core, key.volume);
  await core.records.fetch(ctx, volume.name);
  const controller = runningController(core, volume);
  return {
    key: { attempt: key.attempt, volume: keyOf(volume) },
    volume,
    controller,
    pausedOn: runningUser(core, volume) ?? controller,
    pause: 'begun',
    isMounted: false,
    cost: null,
    doneBytes: 0,
  };
}

class Attempt {
  /** Its signal also aborts at the first failure of any part, and at the end. */
  readonly #ctx: Ctx;
  readonly #over = new AbortController();
  readonly #core: Core;
  readonly #plan: AttemptPlan;
  readonly #parts: readonly Part[];
  #isSaved = false;

  constructor(ctx: Ctx, core: Core, plan: AttemptPlan, parts: readonly Part[]) {
    this.#ctx = { ...ctx, signal: AbortSignal.any([ctx.signal, this.#over.signal]) };
    this.#core = core;
    this.#plan = plan;
    this.#parts = parts;
  }

  async commit(): Promise<void> {
    await this.#run((part, taken) => this.#commit(part, taken));
    await this.#end();
  }

  async keep(): Promise<PrivateSnapshot> {
    const { createdAt } = await this.#run(({ controller, key }) =>
      this.#core.link.request(this.#ctx, controller, keepRoute, key),
    );
    return {
      takenAt: createdAt,
      copies: this.#parts.map(({ controller, key }) => ({ node: controller, key })),
      signal: this.#ctx.signal,
      [Symbol.asyncDispose]: () => this.#end(),
    };
  }

  /** After a success, the renewals go on until `#end`. */
  async #run(save: Save): Promise<Taken> {
    for (const part of this.#parts) {
      void this.#repeat(() => this.#renewPause(part));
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

  async #end(): Promise<void> {
    this.#over.abort();
    await Promise.allSettled(this.#parts.map((part) => this.#cleanUp(part)));
  }

  async #take(save: Save): Promise<Taken> {
    const parts = this.#parts;
    const forAll = (some: readonly Part[], work: (part: Part) => Promise<unknown>) =>
      Promise.all(some.map(work));
    await forAll(parts, (part) => this.#prepare(part));
    const mounted = parts.filter(({ isMounted }) => isMounted);
    const unmounted = parts.filter(({ isMounted }) => !isMounted);
    this.#rejectLongHold(mounted);

    await failPoint('before snapshot freeze');
    const [createdAt, frozenAtMs] = [new Date().toISOString(), performance.now()];
    void this.#repeat(this.#limitHold(mounted));
    await forAll(mounted, (part) => this.#sendPauseAction(part, 'freeze'));
    await failPoint('after snapshot freeze');
    await forAll(mounted, (part) => this.#capture(part));
    await forAll(mounted, (part) => this.#endPause(part));
    const heldMs = performance.now() - frozenAtMs;
    await failPoint('after snapshot thaw');
    await forAll(mounted, (part) => this.#rejectIfAttachedAgain(part));

    // Their data does not change, so no writer has to wait for their copies.
    await forAll(unmounted, async (part) => {
      await this.#capture(part);
      // A start that waits for the end of the pause attaches the volume at once.
      await this.#rejectIfAttachedAgain(part);
      await this.#endPause(part);
    });
    await forAll(parts, (part) => save(part, { createdAt, heldMs: part.isMounted ? heldMs : 0 }));
    this.#isSaved = true;
    return { createdAt, heldMs };
  }

  /** The pause comes first, because its sync makes the cost exact. */
  async #prepare(part: Part): Promise<void> {
    const { link } = this.#core;
    const { kind, name } = this.#plan.label;
    part.isMounted = await link.request(this.#ctx, part.pausedOn, beginPauseRoute, part.key);
    part.pause = 'held';
    const preparation = {
      ...part.key,
      name,
      isRoutine: kind === 'schedule',
      isMounted: part.isMounted,
      isUrgent: false,
    };
    part.cost = await link.request(this.#ctx, part.controller, prepareRoute, preparation);
    part.dataBytes =
      (await link.request(this.#ctx, part.pausedOn, measureDataRoute, part.key.volume)) ?? undefined;
  }

  #rejectLongHold(mounted: readonly Part[]): void {
    const { maxHoldMs = Infinity } = this.#plan;
    if (sumOf(mounted, ({ cost }) => cost?.holdMs ?? 0) <= maxHoldMs) return;
    const text = `the snapshot would hold the writers of ${namesOf(mounted)} for more than ${String(maxHoldMs / 1000)} s: ${this.#plan.consent}, or stop the containers first`;
    const [slowest] = mounted.toSorted((one, other) => (other.cost?.holdMs ?? 0) - (one.cost?.holdMs ?? 0));
    const remedy = slowest?.cost ? remedyForLongHold(slowest.volume.name, slowest.cost) : '';
    throw new AppError('conflict', [text, remedy].filter(Boolean).join('. '));
  }

  /** Returns a check that rejects if the writers have waited for too long since this call. */
  #limitHold(mounted: readonly Part[]): () => Promise<void> {
    const { maxHoldMs = Infinity } = this.#plan;
    const stallMs = Math.max(STALL_MS, OVERRUN.factor * sumOf(mounted, ({ cost }) => cost?.holdMs ?? 0));
    const sinceMs = performance.now();
    let moved = { doneBytes: 0, atMs: sinceMs };
    const giveUp = (why: string) =>
      Promise.reject(new AppError('conflict', `the snapshot of ${namesOf(mounted)} was given up, ${why}`));
    return async () => {
      if (!mounted.some(({ pause }) => pause === 'held')) return;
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

  async #capture({ controller, key }: Part): Promise<void> {
    await this.#core.link.request(this.#ctx, controller, captureRoute, key);
  }

  async #endPause(part: Part): Promise<void> {
    part.pause = 'ending';
    await this.#sendPauseAction(part, 'end');
    part.pause = 'ended';
  }

  async #rejectIfAttachedAgain({ volume }: Part): Promise<void> {
    const now = await this.#core.records.fetchRecord(this.#ctx, volume.name);
    if (now?.id !== volume.id || now.lastUse?.number !== volume.lastUse?.number)
      throw new InterruptedError(volume.name, 'a container has started');
  }

  async #commit({ controller, dataBytes, key, volume }: Part, { createdAt, heldMs }: Taken): Promise<void> {
    const fileSystemBytes = volume.formatted ? fileSystemBytesOf(volume) : 0;
    const label = { ...this.#plan.label, createdAt, fileSystemBytes, dataBytes };
    await this.#core.link.request(this.#ctx, controller, commitRoute, { ...key, label, heldMs });
  }

  async #sendPauseAction({ key, pausedOn }: Part, action: PauseAction, ctx = this.#ctx): Promise<void> {
    await this.#core.link.request(ctx, pausedOn, pauseRoute, { ...key, action });
  }

  async #renewPause(part: Part): Promise<void> {
    const isHeld = () => part.pause === 'held';
    if (!isHeld()) return;
    await this.#sendPauseAction(part, 'renew').catch((reason: unknown) => {
      if (isHeld()) throw reason;
    });
  }

  async #renewCapture(part: Part): Promise<void> {
    if (part.cost === null) return;
    part.doneBytes = await this.#core.link.request(this.#ctx, part.controller, renewCaptureRoute, part.key);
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

  /** Also runs after a cancellation, and while the plugin stops. */
  async #cleanUp(part: Part): Promise<void> {
    const ctx = withDeadline({ ...this.#ctx, signal: new AbortController().signal }, CLEAN_UP_MS);
    await Promise.allSettled([
      part.pause === 'ended' ? null : this.#sendPauseAction(part, 'cancel', ctx),
      this.#core.link.request(ctx, part.controller, discardRoute, part.key),
    ]);
  }
}

function namesOf(parts: readonly Part[]): string {
  return parts.map(({ volume }) => volume.name).join(', ');
}

function sumOf(parts: readonly Part[], read: (part: Part) => number): number {
  return parts.reduce((sum, part) => sum + read(part), 0);
}

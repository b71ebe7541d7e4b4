/**
 * The steps that capture one volume, each on the host that can do it. attempt.ts and urgent-attempt.ts run
 * them for several volumes, each in its own order.
 *
 * INVARIANTS
 * - A capture counts only if its pause has held to its end, and no host has attached the volume meanwhile.
 * - The other hosts keep a pause or a capture only while this one renews it.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { type Ctx, withDeadline } from '../../context.js';
import { InterruptedError } from '../../dataplane/file-systems/freezer.js';
import type { SnapshotCost, SnapshotLabel } from '../../dataplane/pools/snapshots.js';
import { keyOf, requireVolume } from '../../volumes/lookup.js';
import { fileSystemBytesOf } from '../../volumes/records/growth.js';
import type { Core } from '../core.js';
import { runningController, runningUser } from './hosts.js';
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

/** The part of a snapshot's label that is the same for all volumes of an attempt. */
export type SharedLabel = Omit<SnapshotLabel, 'fileSystemBytes' | 'dataBytes'>;

export interface CaptureRequest {
  readonly attempt: string;
  /** That of the snapshot. */
  readonly name: string;
  /** A schedule has asked for it. */
  readonly isRoutine: boolean;
  /** A container of this host is about to start with the volume. */
  readonly isUrgent: boolean;
}

/** How long to try to tell other hosts that the attempt is over. They also find that out by themselves. */
const CLEAN_UP_MS = 3000;

export class VolumeCapture {
  readonly key: AttemptKey;
  readonly controller: string;
  /** Known after `pause`. */
  isMounted = false;
  /** Null until `prepare` has succeeded. */
  cost: SnapshotCost | null = null;
  /** What the last `renewCapture` has found. */
  doneBytes = 0;
  readonly #ctx: Ctx;
  readonly #core: Core;
  readonly #request: CaptureRequest;
  /** The host that uses the volume, or else the one that may attach it next. */
  readonly #pausedOn: string;
  /** As it was before the capture. */
  #volume: VolumeRecord;
  /** `begun`: the request to pause has not returned yet. `ending`: the pause may be gone. */
  #pause: 'begun' | 'held' | 'ending' | 'ended' = 'begun';
  #dataBytes: number | undefined;

  /** @throws `unavailable` if a host of the volume does not run */
  constructor(ctx: Ctx, core: Core, volume: VolumeRecord, request: CaptureRequest) {
    this.#ctx = ctx;
    this.#core = core;
    this.#volume = volume;
    this.#request = request;
    this.key = { attempt: request.attempt, volume: keyOf(volume) };
    this.controller = runningController(core, volume);
    // A controller can attach its volume without etcd.
    this.#pausedOn = runningUser(core, volume) ?? (request.isUrgent ? core.node : this.controller);
  }

  get name(): string {
    return this.key.volume.name;
  }

  /** True while its writers may wait for it. */
  get isPaused(): boolean {
    return this.#pause !== 'ended';
  }

  /** True from the answer to `pause` until `endPause`. */
  get isHeld(): boolean {
    return this.#pause === 'held';
  }

  /** Keeps the volume mounted or unmounted. Writers go on until `freeze`. */
  async pause(): Promise<void> {
    this.isMounted = await this.#core.link.request(this.#ctx, this.#pausedOn, beginPauseRoute, this.key);
    this.#pause = 'held';
  }

  freeze(): Promise<void> {
    return this.#sendPauseAction(this.#ctx, 'freeze');
  }

  async renewPause(): Promise<void> {
    if (!this.isHeld) return;
    await this.#sendPauseAction(this.#ctx, 'renew').catch((reason: unknown) => {
      if (this.isHeld) throw reason;
    });
  }

  /** @throws if the pause has not held until now */
  async endPause(): Promise<void> {
    this.#pause = 'ending';
    await this.#sendPauseAction(this.#ctx, 'end');
    this.#pause = 'ended';
  }

  /** Lets the writers go on after a failure. Never rejects. */
  async cancelPause(): Promise<void> {
    if (this.isPaused) await this.#sendPauseAction(this.#cleanUpCtx(), 'cancel').catch(() => undefined);
  }

  /** Reserves the space for the capture. */
  async prepare(): Promise<SnapshotCost> {
    const { isRoutine, isUrgent, name } = this.#request;
    // An urgent one is frozen already, so nothing can be copied ahead while writers go on.
    const preparation = { ...this.key, name, isRoutine, isUrgent, isMounted: this.isMounted && !isUrgent };
    this.cost = await this.#core.link.request(this.#ctx, this.controller, prepareRoute, preparation);
    return this.cost;
  }

  /** Notes for the label how much data the file system has. */
  async measureData(): Promise<void> {
    const { link } = this.#core;
    const bytes = await link.request(this.#ctx, this.#pausedOn, measureDataRoute, this.key.volume);
    this.#dataBytes = bytes ?? undefined;
  }

  /**
   * Reads the volume again, for a pause that has begun without a look at shared state.
   * @throws if another host than the paused one uses it
   */
  async confirmUser(): Promise<void> {
    const { records } = this.#core;
    await records.fetch(this.#ctx, this.name);
    this.#volume = await requireVolume(this.#ctx, this.#core, this.key.volume);
    if ((records.usedBy(this.#volume) ?? this.#pausedOn) !== this.#pausedOn) throw this.#attachedError();
  }

  async capture(): Promise<void> {
    await this.#core.link.request(this.#ctx, this.controller, captureRoute, this.key);
  }

  async renewCapture(): Promise<void> {
    if (this.cost === null) return;
    this.doneBytes = await this.#core.link.request(this.#ctx, this.controller, renewCaptureRoute, this.key);
  }

  async rejectIfAttachedAgain(): Promise<void> {
    const { id, lastUse } = this.#volume;
    const now = await this.#core.records.fetchRecord(this.#ctx, this.name);
    if (now?.id !== id || now.lastUse?.number !== lastUse?.number) throw this.#attachedError();
  }

  /** Turns the capture into a snapshot. */
  async commit(shared: SharedLabel, heldMs: number): Promise<void> {
    const fileSystemBytes = this.#volume.formatted ? fileSystemBytesOf(this.#volume) : 0;
    const label = { ...shared, fileSystemBytes, dataBytes: this.#dataBytes };
    await this.#core.link.request(this.#ctx, this.controller, commitRoute, { ...this.key, label, heldMs });
  }

  /** Turns the capture into a private copy, which stays while it is renewed. */
  async keep(): Promise<void> {
    await this.#core.link.request(this.#ctx, this.controller, keepRoute, this.key);
  }

  /** Removes the capture, unless it is committed. Never rejects. */
  async discard(): Promise<void> {
    const { link } = this.#core;
    await link.request(this.#cleanUpCtx(), this.controller, discardRoute, this.key).catch(() => undefined);
  }

  #attachedError(): InterruptedError {
    const where = this.#request.isUrgent ? ' on another host' : '';
    return new InterruptedError(this.name, `a container has started${where}`);
  }

  async #sendPauseAction(ctx: Ctx, action: PauseAction): Promise<void> {
    await this.#core.link.request(ctx, this.#pausedOn, pauseRoute, { ...this.key, action });
  }

  /** Cleaning up also runs after a cancellation, and while the plugin stops. */
  #cleanUpCtx(): Ctx {
    return withDeadline({ ...this.#ctx, signal: new AbortController().signal }, CLEAN_UP_MS);
  }
}

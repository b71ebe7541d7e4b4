/**
 * An urgent snapshot of several volumes, which must hold their writers before a container starts. Unlike
 * attempt.ts, it freezes first, and asks shared state and reserves space afterwards. It is never repeated,
 * because a later one would be too late.
 *
 * INVARIANTS
 * - No pause ends before all have begun, so the captures are of one point in time.
 * - For a volume that this host has in use, the freeze is requested before the event loop turns. So no other
 *   work of this process comes first, unless it is resizing that volume's balloon.
 * - It goes on while it makes progress, until a mount that waits for it would fail.
 */
import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { failPoint } from '../../lib/fail-points.js';
import { noteHold, setTimeLimit } from '../../lib/overload.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import { few } from '../../lib/text.js';
import { requireVolume } from '../../volumes/lookup.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import { reservedError } from '../../volumes/volume-errors.js';
import type { Core } from '../core.js';
import { VolumeCapture } from './capture.js';
import { remedyForLongHold } from './schedule-limits.js';
import type { UrgentRequest, UrgentSnapshot } from './snapshot-service.js';

/** Of MOUNT_TIMEOUT. A mount needs the rest for its own work. */
const WAIT_SHARE = 0.8;
const RENEW_MS = 500;
/** On a busy host, many captures can wait for their commit. */
const RENEW_CAPTURED_MS = 2000;
/** How long a commit waits for an operation that has reserved a volume, such as a backup. */
const RESERVED_MS = 5 * 60_000;
const RESERVED_POLL_MS = 200;

export class UrgentAttempt implements UrgentSnapshot {
  readonly released: Promise<void>;
  /** Its signal also aborts at the first failure, and at the end. */
  readonly #ctx: Ctx;
  readonly #over = new AbortController();
  readonly #core: Core;
  readonly #request: UrgentRequest;
  readonly #id = randomBytes(8).toString('hex');
  readonly #createdAt = new Date().toISOString();
  readonly #parts: VolumeCapture[] = [];
  /** Aborts when the writers go on. */
  readonly #urgency = new AbortController();
  /** For the wait of a mount, and for the time without progress. */
  readonly #limitMs: number;
  #cancelStallLimit: () => void = () => undefined;
  #heldMs = 0;

  constructor(ctx: Ctx, core: Core, request: UrgentRequest) {
    this.#ctx = { ...ctx, signal: AbortSignal.any([ctx.signal, this.#over.signal]) };
    this.#core = core;
    this.#request = request;
    this.#limitMs = Math.round(core.mountTimeoutMs * WAIT_SHARE);
    this.released = this.#holdAndCapture();
  }

  giveUp(why: string, volumes?: readonly string[]): void {
    const held = this.#parts.filter(({ isPaused }) => isPaused).map(({ name }) => name);
    if (this.#urgency.signal.aborted || volumes?.some((name) => held.includes(name)) === false) return;
    const names = few(held);
    this.#over.abort(new AppError('conflict', `the plugin gave up the snapshot of ${names}, because ${why}`));
  }

  async commit(): Promise<void> {
    await this.released;
    const { signal } = this.#ctx;
    try {
      signal.throwIfAborted();
      await Promise.all(this.#parts.map((part) => this.#commit(part)));
    } catch (reason) {
      throw AppError.from(signal.aborted ? signal.reason : reason);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#over.abort(new AppError('conflict', 'its snapshot was discarded too early'));
    await this.released;
    await Promise.all(this.#parts.splice(0).map((part) => part.discard()));
  }

  /** Never rejects: a failure becomes the reason of `#over`. */
  async #holdAndCapture(): Promise<void> {
    const urgency = this.#urgency;
    const { signal: ended } = urgency;
    const onWait = (sinceMs: number) => {
      this.#limitWait(sinceMs, ended);
    };
    for (const { name } of this.#request.volumes)
      this.#core.pauses.announceUrgent({ volume: name, id: this.#id }, { ended, onWait });
    noteHold(ended);
    this.#noteProgress();
    void this.#renewPauses(ended);
    const sinceMs = performance.now();
    try {
      await unlessAborted(this.#take(), this.#ctx.signal);
    } catch (reason) {
      this.#over.abort(AppError.from(reason));
      // A new container must not wait for the host that has failed to answer.
      urgency.abort();
      await Promise.all(this.#parts.map((part) => part.cancelPause()));
    } finally {
      this.#heldMs = performance.now() - sinceMs;
      urgency.abort();
      this.#cancelStallLimit();
    }
  }

  async #take(): Promise<void> {
    const { volumes, onHeld } = this.#request;
    await Promise.all(volumes.map((volume) => this.#hold(volume)));
    this.#ctx.signal.throwIfAborted();
    onHeld();
    await failPoint('after urgent freeze');
    void this.#renewCaptures();
    await Promise.all(this.#parts.map((part) => this.#capture(part)));
  }

  /** Keeps the next step from beginning after a failure. */
  async #step<Result>(work: Promise<Result>): Promise<Result> {
    const result = await work;
    this.#ctx.signal.throwIfAborted();
    this.#noteProgress();
    return result;
  }

  async #hold(key: VolumeKey): Promise<void> {
    const volume = await requireVolume(this.#ctx, this.#core, key);
    const request = { attempt: this.#id, name: this.#request.name, isRoutine: false, isUrgent: true };
    const part = new VolumeCapture(this.#ctx, this.#core, volume, request);
    this.#parts.push(part);
    await this.#step(part.pause());
    if (part.isMounted) await this.#step(part.freeze());
  }

  async #capture(part: VolumeCapture): Promise<void> {
    const { name } = part;
    const [cost] = await Promise.all([this.#step(part.prepare()), part.confirmUser()]);
    // A copy that ends early has delayed the update for nothing, and its estimate is rough.
    const maxCopyMs = this.#limitMs / 2;
    if (cost.holdMs > maxCopyMs)
      throw new AppError(
        'conflict',
        `a snapshot of volume ${name} would delay the update for more than ${formatDuration(maxCopyMs)}. ${remedyForLongHold(name, cost)}`,
      );
    await this.#step(part.capture());
    await part.rejectIfAttachedAgain();
    await this.#step(part.endPause());
  }

  async #commit(part: VolumeCapture): Promise<void> {
    const { name, project } = this.#request;
    await part.measureData();
    await this.#awaitUnreserved(part.name);
    const createdAt = this.#createdAt;
    await part.commit({ name, kind: 'project', project, operation: this.#id, createdAt }, this.#heldMs);
  }

  /** An operation such as a move counts on the snapshots that the volume had when it began. */
  async #awaitUnreserved(name: string): Promise<void> {
    const { records } = this.#core;
    const endMs = performance.now() + RESERVED_MS;
    for (;;) {
      const { reservation } = (await records.fetchRecord(this.#ctx, name)) ?? {};
      if (reservation === undefined) return;
      if (performance.now() > endMs)
        throw reservedError(name, reservation, records.nodeName(reservation.node), 'conflict');
      await sleep(RESERVED_POLL_MS, this.#ctx.signal);
    }
  }

  /** The end of a pause shows whether it has held, so a failed renewal needs no answer here. */
  async #renewPauses(ended: AbortSignal): Promise<void> {
    for (;;) {
      await sleep(RENEW_MS, ended);
      if (ended.aborted) return;
      await Promise.allSettled(this.#parts.map((part) => part.renewPause()));
    }
  }

  async #renewCaptures(): Promise<void> {
    const { signal } = this.#ctx;
    const renew = async (part: VolumeCapture) => {
      const { doneBytes } = part;
      await part.renewCapture();
      if (part.doneBytes > doneBytes) this.#noteProgress();
    };
    for (;;) {
      await sleep(this.#urgency.signal.aborted ? RENEW_CAPTURED_MS : RENEW_MS, signal);
      if (signal.aborted) return;
      await Promise.all(this.#parts.map(renew)).catch((reason: unknown) => {
        this.#over.abort(reason);
      });
    }
  }

  /** Limits the wait of a call of Docker that has begun at this time. */
  #limitWait(sinceMs: number, ended: AbortSignal): void {
    void sleep(Math.max(0, sinceMs + this.#limitMs - performance.now()), ended).then(() => {
      if (ended.aborted) return;
      const limit = formatDuration(this.#limitMs);
      this.giveUp(
        `a container had waited ${limit} for it, and Docker lets a mount wait no longer (MOUNT_TIMEOUT)`,
      );
    });
  }

  #noteProgress(): void {
    this.#cancelStallLimit();
    if (this.#urgency.signal.aborted) return;
    this.#cancelStallLimit = setTimeLimit(() => {
      this.giveUp(`it had made no progress for ${formatDuration(this.#limitMs)}: check the disk of its pool`);
    }, this.#limitMs);
  }
}

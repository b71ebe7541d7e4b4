/**
 * A work queue as in Kubernetes' controllers. It holds only keys. A run reads the current state to find out
 * what its key needs, so one run serves all earlier requests for that key.
 *
 * INVARIANTS
 * - A key has at most one run at a time. If it is added during its run, it runs again afterwards.
 * - No run begins after the signal has aborted.
 * - Only a key that waits for its time, or holds a slot, has a timer. No timer keeps the process alive.
 */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { type Backoff, backoffMs } from './retry.js';

/**
 * When the key runs again: after this many milliseconds, only when it is added (null), or after the next
 * pause of the backoff. A run that throws counts as `retry`, and the queue logs each new error once.
 */
export type NextRun = number | null | 'retry';

export interface WorkQueueOptions {
  /** Completes "cannot ..." in the log. */
  readonly what: string;
  readonly run: (key: string) => Promise<NextRun>;
  readonly backoff?: Backoff;
  /** How many keys run at the same time. By default, all do. */
  readonly concurrency?: number;
  /** Each lane has the `concurrency` to itself. By default, all keys are in one. */
  readonly laneOf?: (key: string) => string | undefined;
  /** A run that takes longer continues, but gives its slot to the next key. */
  readonly slotMs?: number | undefined;
  /** `add` waits this long, so that one run serves a burst of events. */
  readonly debounceMs?: number;
  /**
   * Set it if the owner polls for work, and adds each key unless the queue `has` it. The queue then sets no
   * timer for a delayed key, so every run follows a decision of the owner.
   */
  readonly isPolled?: boolean;
}

/** The consecutive runs of a key that have asked for a retry. */
export interface RetryState {
  readonly count: number;
  /** Empty if the last one has not thrown. */
  readonly error: string;
}

interface Delay {
  /** By the monotonic clock. */
  readonly dueMs: number;
  readonly timer: NodeJS.Timeout | undefined;
}

const BACKOFF: Backoff = { minMs: 1000, maxMs: 60_000 };
/** Node fires a timer with a longer delay immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

export class WorkQueue {
  readonly #ctx: Ctx;
  readonly #options: WorkQueueOptions;
  readonly #delayed = new Map<string, Delay>();
  /** These wait for a slot, or for the end of their own run. The oldest comes first. */
  readonly #ready = new Set<string>();
  readonly #running = new Set<string>();
  /** The running keys that count against the concurrency, each with its lane. */
  readonly #slots = new Map<string, string | undefined>();
  /** The running keys whose result must be ignored. */
  readonly #removed = new Set<string>();
  readonly #retries = new Map<string, RetryState>();
  readonly #idle = new Map<string, PromiseWithResolvers<undefined>>();

  constructor(ctx: Ctx, options: WorkQueueOptions) {
    this.#ctx = ctx;
    this.#options = options;
  }

  /** The keys whose run is in progress. This is a live view, not a copy. */
  get running(): ReadonlySet<string> {
    return this.#running;
  }

  /** Returns true if the key is running, or waits for a slot or for its time. */
  has(key: string): boolean {
    if (this.#isActive(key)) return true;
    const delay = this.#delayed.get(key);
    return delay !== undefined && (delay.timer !== undefined || performance.now() < delay.dueMs);
  }

  retriesOf(key: string): RetryState | undefined {
    return this.#retries.get(key);
  }

  /** Runs the key as soon as possible, also if it waits for a retry. The run may begin during this call. */
  add(key: string): void {
    this.addAfter(key, this.#options.debounceMs ?? 0);
  }

  /** Runs the key after this time, unless it is due earlier. */
  addAfter(key: string, ms: number): void {
    if (this.#ctx.signal.aborted || this.#ready.has(key)) return;
    if (ms > 0) this.#delay(key, ms);
    else this.#makeReady(key);
  }

  /** Counts a failure of the key that happened outside of its run. The key then waits for its retry. */
  retryLater(key: string): void {
    if (this.#running.has(key)) return;
    this.#unqueue(key);
    this.#delay(key, this.#countRetry(key, ''));
  }

  /** Forgets the key and its retries. A run in progress continues, but its result does not count. */
  remove(key: string): void {
    if (this.#running.has(key)) this.#removed.add(key);
    this.#retries.delete(key);
    this.#unqueue(key);
  }

  /** Removes all keys except those that `isKept` accepts. */
  keepOnly(isKept: (key: string) => boolean): void {
    const keys = [...this.#delayed.keys(), ...this.#ready, ...this.#running, ...this.#retries.keys()];
    for (const key of new Set(keys)) if (!isKept(key)) this.remove(key);
  }

  /** Resolves when the key neither runs nor waits for a slot. It may still wait for its time. */
  async untilIdle(key: string): Promise<void> {
    if (!this.#isActive(key)) return;
    const idle = this.#idle.get(key) ?? Promise.withResolvers<undefined>();
    this.#idle.set(key, idle);
    await idle.promise;
  }

  #isActive(key: string): boolean {
    return this.#running.has(key) || this.#ready.has(key);
  }

  #delay(key: string, ms: number): void {
    const dueMs = performance.now() + ms;
    if (dueMs >= (this.#delayed.get(key)?.dueMs ?? Infinity)) return;
    this.#cancelDelay(key);
    const begin = () => {
      this.#makeReady(key);
    };
    const timer = this.#options.isPolled ? undefined : startTimer(begin, ms);
    this.#delayed.set(key, { dueMs, timer });
  }

  #cancelDelay(key: string): void {
    clearTimeout(this.#delayed.get(key)?.timer);
    this.#delayed.delete(key);
  }

  #makeReady(key: string): void {
    this.#cancelDelay(key);
    this.#ready.add(key);
    this.#beginRuns();
  }

  #unqueue(key: string): void {
    this.#cancelDelay(key);
    this.#ready.delete(key);
    this.#announceIfIdle(key);
  }

  #announceIfIdle(key: string): void {
    if (this.#isActive(key)) return;
    this.#idle.get(key)?.resolve(undefined);
    this.#idle.delete(key);
  }

  #beginRuns(): void {
    const { concurrency = Infinity, laneOf } = this.#options;
    if (this.#ctx.signal.aborted) this.keepOnly(() => false);
    for (const key of this.#ready) {
      const taken = laneOf ? this.#slotsIn(laneOf(key)) : this.#slots.size;
      if (taken >= concurrency && !laneOf) return;
      if (taken < concurrency && !this.#running.has(key)) void this.#run(key);
    }
  }

  #slotsIn(lane: string | undefined): number {
    return [...this.#slots.values()].filter((one) => one === lane).length;
  }

  async #run(key: string): Promise<void> {
    this.#ready.delete(key);
    this.#running.add(key);
    const releaseSlot = this.#takeSlot(key);
    const result = await this.#attempt(key);
    this.#running.delete(key);
    if (!this.#removed.delete(key) && !this.#ctx.signal.aborted) this.#planNextRun(key, result);
    this.#announceIfIdle(key);
    releaseSlot();
  }

  #takeSlot(key: string): () => void {
    const { laneOf, slotMs } = this.#options;
    const release = () => {
      clearTimeout(timer);
      this.#slots.delete(key);
      this.#beginRuns();
    };
    const timer = slotMs === undefined ? undefined : startTimer(release, slotMs);
    this.#slots.set(key, laneOf?.(key));
    return release;
  }

  async #attempt(key: string): Promise<NextRun | AppError> {
    try {
      return await this.#options.run(key);
    } catch (reason) {
      return AppError.from(reason);
    }
  }

  #planNextRun(key: string, result: NextRun | AppError): void {
    if (result === null || typeof result === 'number') {
      this.#retries.delete(key);
      if (result !== null) this.#delayUnlessReady(key, result);
      return;
    }
    const error = result === 'retry' ? '' : result.message;
    if (result !== 'retry' && error !== this.#retries.get(key)?.error)
      this.#ctx.log.warn({ key, err: result }, `cannot ${this.#options.what}: retrying`);
    this.#delayUnlessReady(key, this.#countRetry(key, error));
  }

  /** Uses a timer even for 0 ms, so that a key that always asks for that cannot block the event loop. */
  #delayUnlessReady(key: string, ms: number): void {
    if (!this.#ready.has(key)) this.#delay(key, ms);
  }

  /** Returns the pause before that retry. */
  #countRetry(key: string, error: string): number {
    const count = (this.#retries.get(key)?.count ?? 0) + 1;
    this.#retries.set(key, { count, error });
    return backoffMs(this.#options.backoff ?? BACKOFF, count);
  }
}

function startTimer(callback: () => void, ms: number): NodeJS.Timeout {
  return setTimeout(callback, Math.min(ms, MAX_TIMER_MS)).unref();
}

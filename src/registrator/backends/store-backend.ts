/**
 * What the backends for etcd and Consul have in common: the wanted values, and the loop that brings the store
 * up to date.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { createBackoff } from '../../lib/retry.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import type { KeyProblem } from '../problems.js';
import type { BackendStats, CloseMode, RegistryBackend } from './backend.js';
import { ProblemKeys, type WantedValue } from './common.js';

export interface StoreBackendOptions {
  readonly log: Log;
  readonly retryMinMs?: number;
  readonly withdrawMs?: number;
}

const MAX_RETRY_MS = 5_000;
/** Docker gives the whole plugin ten seconds to stop. */
const WITHDRAW_MS = 3_500;
const REMOVE_AGAIN_MS = 200;

/**
 * Updates one group of keys at a time. After a failure, the keys are due again, and the next update decides
 * anew what to write.
 */
export abstract class StoreBackend implements RegistryBackend {
  /** Null: the key has to be removed. A key that is missing here may come from an earlier process. */
  protected readonly wanted = new Map<string, WantedValue | null>();
  /** True once every wanted value is known. */
  protected isComplete = false;
  /**
   * True if the registration of an earlier process stays, because it is unknown whether its source still
   * wants it.
   */
  protected keeps: (source: string) => boolean = () => true;
  protected readonly foreign: ProblemKeys;
  protected readonly rejected: ProblemKeys;
  protected readonly closing = new AbortController();
  protected writes = 0;
  protected rejections = 0;
  readonly #store: string;
  readonly #log: Log;
  readonly #withdrawMs: number;
  readonly #due = new Set<string>();
  #updating = 0;
  #failures = 0;
  /** Why the last update has failed. */
  #failure: string | null = null;
  readonly #backoff;
  readonly #settled: (() => void)[] = [];
  #wake: () => void = () => undefined;
  readonly #running: Promise<void>;

  constructor(store: string, { log, retryMinMs = 200, withdrawMs = WITHDRAW_MS }: StoreBackendOptions) {
    this.#store = store;
    this.#log = log;
    this.#withdrawMs = withdrawMs;
    this.foreign = new ProblemKeys(log, 'key not registered: another program has written it');
    this.rejected = new ProblemKeys(log, `key not registered or not removed: ${store} rejects it; retrying`);
    this.#backoff = createBackoff({ minMs: retryMinMs, maxMs: MAX_RETRY_MS });
    this.#running = this.#run();
  }

  /** Brings these keys up to date. If it throws, they are updated again after a pause. */
  protected abstract update(ctx: Ctx, due: readonly string[]): Promise<void>;

  /** Marks every key due that this owner has or wants. */
  protected abstract checkAll(): void;

  want(key: string, wanted: WantedValue | null): void {
    if (this.closing.signal.aborted) return;
    this.wanted.set(key, wanted);
    this.markDue([key]);
  }

  complete(keeps: (source: string) => boolean = () => false): void {
    this.isComplete = true;
    this.keeps = keeps;
    this.checkAll();
  }

  async settled(): Promise<void> {
    if (this.pending > 0) await new Promise<void>((resolve) => this.#settled.push(resolve));
  }

  stats(): BackendStats {
    return {
      wanted: [...this.wanted.values()].filter((wanted) => wanted !== null).length,
      pending: this.pending,
      writes: this.writes,
      failures: this.#failures + this.rejections,
      conflicts: [],
      foreign: this.foreign.keys,
      ...(this.#failure !== null && { failure: this.#failure }),
    };
  }

  problems(): KeyProblem[] {
    const store = this.#store;
    return [
      ...this.describe(
        this.foreign,
        (key) =>
          `another program has written ${key} to ${store}: remove it there, or let your policy "export const overwrite = true"`,
      ),
      ...this.describe(this.rejected, (key, reason) => `${store} rejects ${key}: ${reason}`),
    ];
  }

  protected describe(keys: ProblemKeys, textOf: (key: string, reason: string) => string): KeyProblem[] {
    return keys.entries.map(([key, reason]) => ({
      source: this.wanted.get(key)?.source ?? '',
      problem: textOf(key, reason),
    }));
  }

  async close(how: CloseMode): Promise<void> {
    if (how === 'withdraw' && !this.closing.signal.aborted) {
      for (const key of this.wanted.keys()) this.want(key, null);
      this.complete();
      await this.#removeAll(AbortSignal.timeout(this.#withdrawMs));
    }
    this.closing.abort();
    this.#wake();
    await this.#running;
  }

  /**
   * Removes all registrations. It also retries removals that the store has rejected, because this process
   * stops now and cannot retry them later.
   */
  async #removeAll(signal: AbortSignal): Promise<void> {
    for (;;) {
      await unlessAborted(this.settled(), signal).catch(() => undefined);
      if (signal.aborted || this.wanted.size === 0) return;
      await sleep(REMOVE_AGAIN_MS, signal);
      this.checkAll();
    }
  }

  protected get pending(): number {
    return this.#due.size + this.#updating;
  }

  protected markDue(keys: Iterable<string>): void {
    for (const key of keys) this.#due.add(key);
    this.#wake();
  }

  /**
   * True if a replica must not take this key yet, because the container that had it before the restart may
   * not have been inspected yet.
   */
  protected isTooEarly(key: string, formerSource: string | undefined): boolean {
    const { source, onTaken } = this.wanted.get(key) ?? {};
    return !this.isComplete && onTaken !== undefined && (formerSource ?? source) !== source;
  }

  /** Call this when nothing is registered under the key any more. */
  protected forgetRemoved(key: string): void {
    if (this.wanted.get(key) === null) this.wanted.delete(key);
  }

  async #run(): Promise<void> {
    const { signal } = this.closing;
    while (await this.#waitForWork()) {
      const due = [...this.#due];
      this.#due.clear();
      this.#updating = due.length;
      try {
        await this.update({ log: this.#log, signal, requestId: 'registry' }, due);
        if (this.#failure !== null) this.#log.info(`registrations in ${this.#store} can be updated again`);
        this.#failure = null;
        this.#backoff.reset();
      } catch (reason) {
        const err = AppError.from(reason);
        this.#failures += 1;
        if (this.#failure === null && !signal.aborted)
          this.#log.warn({ err }, `registrations in ${this.#store} cannot be updated; retrying`);
        this.#failure = err.message;
        this.markDue(due);
        await sleep(this.#backoff.nextMs(), signal);
      }
      this.#updating = 0;
      if (this.pending === 0) for (const resolve of this.#settled.splice(0)) resolve();
    }
  }

  /** Returns false when the backend closes. */
  async #waitForWork(): Promise<boolean> {
    const { signal } = this.closing;
    if (this.#due.size === 0 && !signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    return !signal.aborted;
  }
}

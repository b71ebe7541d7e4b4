/**
 * Paces the retries of one client while etcd refuses all calls. The plugin has about thirty readers, and each
 * failed try builds a new channel. Without a common pace they keep a processor busy, just when etcd needs it
 * to start.
 */
import type { Budget } from '../budget.js';

const INTERVAL_MS = 150;

/** Lets one retry pass every INTERVAL_MS, and all of them once etcd serves a call. */
export class RetryQueue {
  /** The oldest is first. */
  readonly #waiting = new Set<() => void>();
  #timer: NodeJS.Timeout | undefined;

  /** Returns when the caller may try again, or when its budget is spent. */
  async wait(budget: Budget): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<null>();
    const pass = () => {
      resolve(null);
    };
    this.#waiting.add(pass);
    if (this.#timer === undefined) this.#passNext();
    await budget.race(promise, Infinity).catch(() => undefined);
    this.#waiting.delete(pass);
  }

  /** Call it after each call that etcd has served. */
  passAll(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    for (const pass of this.#waiting) pass();
  }

  #passNext(): void {
    const [pass] = this.#waiting;
    this.#timer = undefined;
    if (pass === undefined) return;
    pass();
    this.#timer = setTimeout(() => {
      this.#passNext();
    }, INTERVAL_MS);
  }
}

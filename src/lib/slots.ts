import { unlessAborted } from './sleep.js';

/**
 * Runs a limited number of operations at once, first in, first out. A caller whose signal aborts leaves the
 * queue without running.
 */
export class Slots {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  async run<T>(signal: AbortSignal, operation: () => Promise<T>): Promise<T> {
    await this.#take(signal);
    try {
      return await operation();
    } finally {
      this.#release();
    }
  }

  async #take(signal: AbortSignal): Promise<void> {
    if (this.#free > 0) {
      this.#free -= 1;
      return;
    }
    const { promise, resolve } = Promise.withResolvers<undefined>();
    const wake = () => {
      resolve(undefined);
    };
    this.#waiting.add(wake);
    await unlessAborted(promise, signal).catch((reason: unknown) => {
      // The caller may have received a slot at the moment of the abort.
      if (!this.#waiting.delete(wake)) this.#release();
      throw reason;
    });
  }

  #release(): void {
    const [next] = this.#waiting;
    if (next === undefined) this.#free += 1;
    else {
      this.#waiting.delete(next);
      next();
    }
  }
}

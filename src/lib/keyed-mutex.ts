import { unlessAborted } from './sleep.js';

/**
 * Runs one operation at a time per key, first in, first out. Operations with different keys run concurrently.
 *
 * INVARIANT: a caller whose signal aborts leaves the queue without running, and the others keep their order.
 */
export class KeyedMutex {
  readonly #tails = new Map<string, Promise<void>>();

  async run<T>(key: string, signal: AbortSignal, operation: () => Promise<T>): Promise<T> {
    const before = this.#tails.get(key) ?? Promise.resolve();
    const { promise: done, resolve: finish } = Promise.withResolvers<undefined>();
    const tail = before.then(() => done);
    this.#tails.set(key, tail);
    // Deletes the entry here, not in `finally`: if this caller leaves early, an earlier caller may still hold
    // the key.
    void tail.then(() => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key);
    });
    try {
      await unlessAborted(before, signal);
      return await operation();
    } finally {
      finish(undefined);
    }
  }
}

import type { Ctx } from '../context.js';
import { sleep } from './sleep.js';

/**
 * Creates the growing pauses between retries. Half of each pause is random, so that many hosts do not retry at the same
 * moment.
 */
export function createBackoff(options: { minMs: number; maxMs: number; random?: () => number }) {
  const random = options.random ?? Math.random;
  let currentMs = options.minMs;
  return {
    /** Milliseconds to wait before the next try. The wait doubles up to `maxMs`, and half of it is random. */
    nextMs() {
      const waitMs = currentMs / 2 + (currentMs / 2) * random();
      currentMs = Math.min(currentMs * 2, options.maxMs);
      return waitMs;
    },
    reset() {
      currentMs = options.minMs;
    },
  };
}

/** Retries until the operation succeeds or ctx.signal aborts, with growing pauses. Logs each new reason once. */
export async function retryUntilDone<T>(ctx: Ctx, what: string, operation: () => Promise<T>): Promise<T> {
  const backoff = createBackoff({ minMs: 200, maxMs: 5000 });
  let lastReason = '';
  for (;;) {
    try {
      return await operation();
    } catch (err) {
      if (ctx.signal.aborted) throw err;
      const reason = err instanceof Error ? err.message : String(err);
      if (reason !== lastReason) ctx.log.warn({ err, what }, 'operation failed, retrying');
      lastReason = reason;
    }
    await sleep(backoff.nextMs(), ctx.signal);
  }
}

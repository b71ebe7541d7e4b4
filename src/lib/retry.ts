import type { Ctx } from '../context.js';
import { sleep } from './sleep.js';

export interface Backoff {
  readonly minMs: number;
  readonly maxMs: number;
  /** Each pause is this many times as long as the one before. The default is 2. */
  readonly factor?: number;
}

/** Returns the pause after this many attempts in a row: `minMs` after the first. */
export function backoffMs({ minMs, maxMs, factor = 2 }: Backoff, attempts: number): number {
  return Math.min(minMs * factor ** (attempts - 1), maxMs);
}

/**
 * Counts the attempts of a loop. Half of each pause is random, so that many hosts do not retry at the same
 * moment.
 */
export function createBackoff(options: Backoff & { readonly random?: () => number }) {
  const random = options.random ?? Math.random;
  let attempts = 0;
  return {
    nextMs() {
      attempts += 1;
      const halfMs = backoffMs(options, attempts) / 2;
      return halfMs + halfMs * random();
    },
    reset() {
      attempts = 0;
    },
  };
}

/**
 * Retries until the operation succeeds or ctx.signal aborts, with growing pauses. Logs each new reason once.
 */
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

import { performance } from 'node:perf_hooks';
import type { Ctx } from '../../context.js';
import { AppError, hasCode, isTimeout } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';

/**
 * The time limit of one operation: ends with the caller's signal, and after timeoutMs by the monotonic clock.
 */
export interface Budget {
  readonly signal: AbortSignal;
  remainingMs(): number;
  /** True when there is no time for another try. */
  spent(): boolean;
  /** Waits for the promise: at most `ms`, and no longer than the budget and the caller allow. */
  race<T>(promise: Promise<T>, ms: number): Promise<T>;
  /** Waits before the next try. Returns early if the caller's signal aborts. */
  pause(ms: number): Promise<void>;
  /** Returns the error for the caller after the time limit. `last` is the error of the last try. */
  failure(doing: string, last?: AppError): AppError;
}

/** Starts the timer for one call, including all its retries. */
export function createBudget(ctx: Ctx, timeoutMs: number): Budget {
  const endsAt = performance.now() + timeoutMs;
  const { signal } = ctx;
  const remainingMs = () => Math.max(0, endsAt - performance.now());
  return {
    signal,
    remainingMs,
    spent: () => signal.aborted || remainingMs() < 1,
    async race(promise, ms) {
      const late = Promise.withResolvers<never>();
      const giveUp = () => {
        late.reject(noAnswer(ms));
      };
      const timer = setTimeout(giveUp, Math.ceil(Math.min(ms, remainingMs()))).unref();
      try {
        return await unlessAborted(Promise.race([promise, late.promise]), signal);
      } catch (reason) {
        throw signal.aborted && reason === signal.reason ? noAnswer(ms) : reason;
      } finally {
        clearTimeout(timer);
      }
    },
    pause: (ms) => sleep(Math.min(ms, remainingMs()), signal),
    failure(doing, last) {
      const suffix = last === undefined ? '' : `: ${last.message}`;
      if (!signal.aborted) {
        if (last !== undefined) return last;
        return new AppError('deadline_exceeded', `${doing} took longer than ${String(timeoutMs)} ms`);
      }
      return isTimeout(signal.reason) || hasCode(signal.reason, 'deadline_exceeded')
        ? new AppError(
            'deadline_exceeded',
            `${doing} did not finish in time${suffix}`,
            last && { cause: last },
          )
        : new AppError('canceled', `${doing} was canceled${suffix}`, last && { cause: last });
    },
  };
}

/**
 * Uses gRPC's wording for a timeout. The reason of the caller's signal could claim that nothing was written,
 * but that is unknown.
 */
function noAnswer(ms: number): Error {
  return new Error(`Deadline exceeded: no answer within ${String(Math.round(ms))} ms`);
}

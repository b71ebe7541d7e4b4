/** Applies the `retry` of a step. */
import { AppError, isTemporary } from '../errors.js';
import { backoffMs } from '../lib/retry.js';
import type { Retry, RunningOperation } from './operation.js';

/** What follows a failure. */
export interface RetryDecision {
  /** What users read. */
  readonly message: string;
  readonly isFinal: boolean;
  /** The pause before the next attempt, if the step declares it. */
  readonly pauseMs?: number | undefined;
}

/** The attempts of one step in this process. */
export class Attempts {
  readonly step: string;
  readonly #retry: Retry;
  #number = 0;
  /** The furthest progress of any attempt. */
  #doneBytes = 0;
  /** The time of the first failure since that progress. */
  #failingSinceMs: number | null = null;

  constructor(step: string, retry: Retry = {}) {
    this.step = step;
    this.#retry = retry;
  }

  get isLast(): boolean {
    return this.#number >= (this.#retry.attempts ?? Infinity);
  }

  /**
   * @param number from the record of the operation, which also counts the attempts of earlier processes
   * @throws `conflict` if all attempts are used up, because a crash has interrupted the last one
   */
  begin(kind: string, number: number): void {
    const { attempts = Infinity } = this.#retry;
    this.#number = number;
    if (number <= attempts) return;
    const text = `the ${kind} was interrupted ${String(attempts)} times: "docker openebs logs" may say why`;
    throw new AppError('conflict', text);
  }

  /**
   * An attempt that gets further than all before it resets `forMs`, so a long copy survives an unreliable
   * network.
   */
  noteProgress(doneBytes: number): void {
    if (doneBytes > this.#doneBytes) [this.#doneBytes, this.#failingSinceMs] = [doneBytes, null];
  }

  async judge(error: AppError, operation: RunningOperation<unknown>): Promise<RetryDecision> {
    const retry = this.#retry;
    const { message } = error;
    if (!(await (retry.on?.(error, operation) ?? isTemporary(error)))) return { message, isFinal: true };
    if (this.isLast || this.#isOverdue(error, operation))
      return { message: retry.describeGivingUp?.(error, operation) ?? message, isFinal: true };
    return { message, isFinal: false, pauseMs: retry.backoff && backoffMs(retry.backoff, this.#number) };
  }

  #isOverdue(error: AppError, operation: RunningOperation<unknown>): boolean {
    const { forMs } = this.#retry;
    if (forMs === undefined || this.#retry.mayGiveUp?.(error, operation) === false) return false;
    const nowMs = performance.now();
    this.#failingSinceMs ??= nowMs;
    return nowMs - this.#failingSinceMs >= forMs;
  }
}

/** For an error of the runner's own work, to which no `retry` applies. */
export function defaultDecision(reason: unknown): RetryDecision {
  return { message: AppError.from(reason).message, isFinal: !isTemporary(reason) };
}

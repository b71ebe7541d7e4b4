/**
 * Runs the tasks that the plugin repeats by its own clock. They are due at multiples of their interval, so
 * that they wake the process together.
 */
import type { Ctx } from '../context.js';
import { yieldToUrgentCalls } from './overload.js';
import { msToNextTick, sleepToNextTick } from './sleep.js';

/** The interval of a task on a busy host, and on an idle one. `slowMs` is a multiple of `fastMs`. */
export interface Intervals {
  readonly fastMs: number;
  readonly slowMs: number;
}

export interface RecurringTask {
  /** Completes "cannot ..." in the log. */
  readonly what: string;
  /** A number is the interval in milliseconds. */
  readonly every: number | Intervals;
  /** Selects the slow interval. */
  readonly isIdle?: () => boolean;
  /** By default, the first run begins at once. */
  readonly waitsFirst?: boolean;
  /** Begins each run on time, even if the last one has not ended. */
  readonly overlaps?: boolean;
  /** No mount needs it, so an overloaded process runs it after Docker's calls. */
  readonly canWait?: boolean;
  /** Ends the task for good. */
  readonly isDone?: () => boolean;
  readonly run: () => Promise<void> | void;
}

/** Repeats the task until it is done or the signal aborts, also after an error. Never rejects. */
export async function runRecurring({ log, signal }: Pick<Ctx, 'log' | 'signal'>, task: RecurringTask) {
  const { canWait = false, every, isIdle = () => false } = task;
  const intervals = typeof every === 'number' ? { fastMs: every, slowMs: every } : every;
  const hasEnded = () => signal.aborted || task.isDone?.() === true;
  const attempt = async () => {
    try {
      await task.run();
    } catch (err) {
      if (!signal.aborted) log.warn({ err }, `cannot ${task.what}: retrying`);
    }
  };
  if (task.waitsFirst) await untilDue(intervals, isIdle, signal);
  while (!hasEnded()) {
    if (canWait) await yieldToUrgentCalls(signal);
    if (signal.aborted) return;
    if (task.overlaps) void attempt();
    else await attempt();
    if (!hasEnded()) await untilDue(intervals, isIdle, signal);
  }
}

/**
 * Waits until a task is due, or until the signal aborts. If the host stops being idle meanwhile, the wait
 * ends within the fast interval.
 * @param pause is replaced by tests
 */
export async function untilDue(
  { fastMs, slowMs }: Intervals,
  isIdle: () => boolean,
  signal: AbortSignal,
  pause = sleepToNextTick,
): Promise<void> {
  // Timers are not exact, so the last fast tick may come a little before the slow one.
  const dueMs = performance.now() + msToNextTick(slowMs) - fastMs / 2;
  do await pause(fastMs, signal);
  while (!signal.aborted && performance.now() < dueMs && isIdle());
}

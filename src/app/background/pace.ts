/**
 * Decides when the regular tasks run. Each has two intervals: the fast one applies for a while after something has happened on this
 * host, and the slow one while the host is idle. Events announce most work, so the slow one only has to catch the rest.
 */
import { msToBeat, sleepToBeat } from '../../lib/sleep.js';

/** How often a task runs. `slowMs` is a multiple of `fastMs`. */
export interface Intervals {
  readonly fastMs: number;
  readonly slowMs: number;
}

/** The times of all regular tasks. */
export interface Pace {
  /** A host is idle after this time without a change. It covers several repairs, because some findings need a second look. */
  readonly idleAfterMs: number;
  /** For the checks of devices, mounts and pools. A starting or stopping engine can wait for their result. */
  readonly checks: Intervals;
  /** For the measurement of the space that volumes use. */
  readonly measurements: Intervals;
  /** For repairs whose cost does not depend on the number of idle volumes. */
  readonly repairs: Intervals;
  /** For searches that visit each container or directory. */
  readonly searches: Intervals;
  /** Until then, unused attachments stay: a starting engine mounts the volumes of its containers one after the other. */
  readonly engineStartMs: number;
  /** The check of the mounts may restart the plugin. That is safe only after the engine has found its socket, which takes up to 3.5 s. */
  readonly mountCheckMs: number;
}

/** The pace of the plugin. Tests use a faster one. */
export const PACE: Pace = {
  idleAfterMs: 45_000,
  checks: { fastMs: 2000, slowMs: 10_000 },
  measurements: { fastMs: 5000, slowMs: 10_000 },
  repairs: { fastMs: 15_000, slowMs: 60_000 },
  searches: { fastMs: 15_000, slowMs: 300_000 },
  engineStartMs: 20_000,
  mountCheckMs: 6000,
};

/**
 * Waits until a task is due, or until the signal aborts. If the host stops being idle meanwhile, the wait ends within the fast
 * interval. Tasks are due at multiples of their interval, so that they wake the process together.
 * @param pause is replaced by tests
 */
export async function untilDue(
  { fastMs, slowMs }: Intervals,
  isIdle: () => boolean,
  signal: AbortSignal,
  pause = sleepToBeat,
): Promise<void> {
  // Timers are not exact, so the last fast beat may come a little before the slow one.
  const dueMs = performance.now() + msToBeat(slowMs) - fastMs / 2;
  do await pause(fastMs, signal);
  while (!signal.aborted && performance.now() < dueMs && isIdle());
}

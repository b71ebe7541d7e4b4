/**
 * Decides when the regular tasks run. Each has two intervals: the fast one applies for a while after a change
 * on this host, and the slow one while the host is idle. Events trigger most work, so the slow interval is
 * only a fallback.
 */
import type { Intervals } from '../../lib/recurring.js';

/** The times of all regular tasks. */
export interface Pace {
  /**
   * A host is idle after this time without a change. It spans several repair rounds, because some findings
   * must be confirmed by a second round.
   */
  readonly idleAfterMs: number;
  /** For the checks of devices, mounts and pools. A starting or stopping engine can wait for their result. */
  readonly checks: Intervals;
  /** For the measurement of the space that volumes use. */
  readonly measurements: Intervals;
  /** For repairs whose cost does not depend on the number of idle volumes. */
  readonly repairs: Intervals;
  /** For searches that visit each container or directory. */
  readonly searches: Intervals;
  /**
   * Unused attachments are kept for this long, because a starting engine mounts the volumes of its containers
   * one after the other.
   */
  readonly engineStartMs: number;
  /**
   * The check of the mounts may restart the plugin. That is safe only after the engine has found its socket,
   * which takes up to 3.5 s.
   */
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

/** The limits of the scheduled snapshots of projects. */

/** As long as `project snapshot` lets writers wait without a question. */
export const MAX_SCHEDULED_HOLD_MS = 5000;

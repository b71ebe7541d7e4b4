/** The timing of all work queues that prepare for a failover. */
export const QUEUE_PACE = {
  /** Compose causes many events in a row. */
  debounceMs: 250,
  /** The pause does not grow, because a project is unready until its retry. */
  backoff: { minMs: 3000, maxMs: 3000 },
};

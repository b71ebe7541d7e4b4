import type { EventRecord } from '../../cluster/state/records.js';

/** GET /v1/events */
export interface EventsMessage {
  /** Sorted by time, the newest last. */
  readonly events: readonly EventMessage[];
  /** True if more events matched: only the newest are listed. */
  readonly truncated: boolean;
  /** Number of records that could not be read. */
  readonly damaged: number;
}

type EventField = 'node' | 'type' | 'action' | 'actor' | 'attributes' | 'scope' | 'timeNano';
/** One Docker event of a host. */
export type EventMessage = Readonly<Pick<EventRecord, EventField>>;

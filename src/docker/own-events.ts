/**
 * Events of the plugin itself, in the form of Docker's. They go into the journal and the metrics, but not to
 * policies.
 */
import type { DockerEvent, EventListener } from './docker-event.js';
import type { EventName } from './event-names.js';

export type OwnEvent = EventName & Pick<DockerEvent, 'actorId' | 'attributes'>;

/** Passes the events of the plugin on to its listeners. */
export class OwnEvents {
  readonly #listeners = new Set<EventListener>();

  /** Reports an event that has just happened. */
  note(event: OwnEvent): void {
    const timeNano = String(BigInt(Date.now()) * 1_000_000n);
    // The journal shows the attribute `name` as the object, and shortens an ID.
    const attributes = { name: event.actorId, ...event.attributes };
    for (const listener of this.#listeners)
      listener({ kind: 'event', event: { ...event, attributes, scope: 'local', timeNano } });
  }

  subscribe(listener: EventListener): void {
    this.#listeners.add(listener);
  }
}

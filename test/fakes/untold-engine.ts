/**
 * An engine that is unreliable: events are lost, arrive twice or in another order, and calls fail or answer
 * late. After it has lost events it reports a dropout sooner or later, like the real event stream.
 */
import type { DockerEvent, EventListener, Dropout } from '../../src/docker/docker-event.js';
import type { EventStream } from '../../src/docker/event-stream.js';
import type { EngineObjects, Inspected, ObjectKind } from '../../src/docker/objects.js';
import { AppError } from '../../src/errors.js';

export interface Thing {
  readonly name: string;
  readonly running: boolean;
}

export const tick = () => new Promise((resolve) => setImmediate(resolve));
/** Splits a key such as `container c1` into the kind and the ID. */
export const split = (key: string) => key.split(' ') as [ObjectKind, string];

export class UnreliableEngine implements EngineObjects {
  /** Objects by `KIND ID`. */
  readonly things = new Map<string, Thing>();
  /** How many of ten calls fail. */
  failuresOfTen = 0;
  readonly #random: () => number;
  #calls = 0;
  #listener: EventListener = () => undefined;
  #events: DockerEvent[] = [];
  #isMissing = false;

  constructor(random: () => number) {
    this.#random = random;
  }

  readonly stream: Pick<EventStream, 'subscribe'> = {
    subscribe: (listener) => {
      this.#listener = listener;
      this.#isMissing = true;
      return { close: () => (this.#listener = () => undefined) };
    },
  };

  /** True while a call waits for its answer. */
  get isAsked(): boolean {
    return this.#calls > 0;
  }

  /** Changes an object and queues events for it. Null removes the object. */
  change(key: string, thing: Thing | null, ...actions: string[]): void {
    if (thing) this.things.set(key, thing);
    else this.things.delete(key);
    const [type, actorId] = split(key);
    const more = { type, actorId, attributes: { signal: '15' }, scope: 'local', timeNano: '1' };
    this.#events.push(...actions.map((action) => ({ action, ...more })));
  }

  /** Delivers a random part of the queued events. */
  deliver(): void {
    const delivered = this.#events
      .splice(0, Math.ceil(this.#events.length * this.#random()))
      .flatMap((event) => {
        const luck = this.#random();
        if (luck < 0.15) this.#isMissing = true;
        return luck < 0.15 ? [] : luck < 0.3 ? [event, event] : [event];
      });
    if (this.#random() < 0.3) {
      delivered.reverse();
      // The registrator believes the removal of a volume (affected-objects.ts). If a later event overtakes
      // it, only the next of the regular lists finds the new volume with that name. The dropout stands for
      // that list.
      this.#isMissing ||= delivered.some(({ type, action }) => type === 'volume' && action === 'destroy');
    }
    for (const event of delivered) this.#listener({ kind: 'event', event });
    if (this.#random() < 0.5) this.#reportDropout();
  }

  deliverAll(): void {
    while (this.#events.length > 0) this.deliver();
    this.#reportDropout();
  }

  #reportDropout(): void {
    if (!this.#isMissing) return;
    this.#isMissing = false;
    const dropout: Dropout = { reason: 'overflow', detail: '', sinceNano: '1', untilNano: '2' };
    this.#listener({ kind: 'dropout', dropout });
  }

  list(_ctx: unknown, kind: ObjectKind): Promise<string[]> {
    const ids = () =>
      [...this.things.keys()].filter((key) => split(key)[0] === kind).map((key) => split(key)[1]);
    return this.#answer(ids);
  }

  inspect(_ctx: unknown, kind: ObjectKind, id: string): Promise<Inspected | null> {
    return this.#answer(() => {
      const thing = this.things.get(`${kind} ${id}`);
      return thing ? { Name: thing.name, State: { Running: thing.running } } : null;
    });
  }

  async #answer<T>(read: () => T): Promise<T> {
    this.#calls += 1;
    if (this.#random() < 0.5) await tick();
    const [answer, fails] = [read(), this.#random() * 10 < this.failuresOfTen];
    for (let late = this.#random() * 3; late > 1; late -= 1) await tick();
    this.#calls -= 1;
    if (!fails) return answer;
    throw new AppError(this.#random() < 0.5 ? 'unavailable' : 'internal', 'simulated failure of the engine');
  }
}

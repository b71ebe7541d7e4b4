/**
 * Observes all objects of this Docker engine, and reports each change to a listener.
 *
 * An event is only a hint that an object may have changed. An inspection then shows whether it has. Hints
 * that follow each other closely cause one inspection. Inspections of one object never overlap, so its
 * changes are reported in order. All objects are listed and inspected every few minutes, and when events may
 * be missing (docker/event-stream.ts reports a dropout).
 *
 * An event that takes a container out of service is reported at once, on the basis of the last inspection
 * (container-life.ts).
 *
 * An object that cannot be inspected, for example because a driver hangs, is retried with growing pauses. It
 * delays other objects by at most `slowMs`. Only a digest of each object is kept, because a thousand
 * inspections need tens of megabytes; for running containers also the compressed inspection.
 */
import { createHash } from 'node:crypto';
import { deflateRawSync, inflateRawSync } from 'node:zlib';
import type { Ctx } from '../context.js';
import type { EventStream } from '../docker/event-stream.js';
import {
  type EngineObjects,
  imageIdOf,
  type Inspected,
  networkOwnerOf,
  objectKeyOf,
  type ObjectKind,
  objectKinds,
} from '../docker/objects.js';
import { AppError } from '../errors.js';
import { ASLEEP } from '../docker/container-labels.js';
import { asText } from '../lib/json.js';
import { backoffMs } from '../lib/retry.js';
import type { Log } from '../log.js';
import type { DockerEvent } from '../docker/docker-event.js';
import { type Affected, affectedBy, canWait } from './affected-objects.js';
import { afterEvents, isRunning, StopSignals, takesOutOfService } from './container-life.js';
import { stablePart } from './stable-part.js';

export interface ObservedObjectsOptions {
  readonly stream: Pick<EventStream, 'subscribe'>;
  readonly objects: EngineObjects;
  readonly log: Log;
  /**
   * Called in order for each object; null: the object was removed. If it throws, the object is reported again
   * later.
   */
  readonly onChange: (kind: ObjectKind, id: string, object: Inspected | null) => Promise<void>;
  readonly stopping?: StopSignals;
  readonly limits?: Partial<ObjectLimits>;
}

const objectDefaults = {
  /**
   * How long to wait after the first hint about an object before inspecting it. Further hints during this
   * time have no effect.
   */
  debounceMs: 50,
  /** The same for hints that come while somebody waits for the plugin (`canWait`). */
  lateDebounceMs: 2000,
  /** Maximum number of parallel queries. */
  concurrency: 8,
  /** A query that has waited this long for the engine no longer counts against that maximum. */
  slowMs: 200,
  reconcileEveryMs: 300_000,
  /** The regular lists inspect dormant objects only this often. */
  dormantEveryMs: 3_600_000,
  retryMinMs: 250,
  retryMaxMs: 60_000,
};

export type ObjectLimits = typeof objectDefaults;

/**
 * After this number of failures in a row, the start no longer waits for an object. Stale registrations are
 * removed only after the start, so one driver that hangs must not delay the removal forever.
 */
const GIVE_UP_AFTER = 3;
/** During a flood of events, every nth query is still a routine one. */
const ROUTINE_EVERY = 4;
/** Larger inspections are not kept. */
const MAX_KEPT_CHARS = 256 * 1024;

/**
 * A query of the engine that is repeated on request: the inspection of an object, or the list of all objects
 * of a kind.
 */
interface Query extends Affected {
  /**
   * Digest of what the listener knows of the object. Empty: the object has to be reported again. Null: the
   * listener does not know it, or the list was never read.
   */
  digest: string | null;
  /** Requested, but not begun. */
  isDue: boolean;
  /** True if only events that can wait have requested this query (affected-objects.ts). */
  canWait?: boolean;
  /** True if only a list or a retry has requested this query. */
  isRoutine?: boolean;
  /**
   * A volume, or a target that is asleep. A host can have hundreds, and they rarely change without an event.
   */
  isDormant?: boolean;
  /** Number of failures since the last success. */
  failures: number;
  /** Why the last attempt has failed. */
  problem?: string;
  /** Of a running container: what the listener knows, as compressed JSON. */
  last?: Uint8Array | null;
  /** For a container: the IDs of its image and of its network owner, whose data is part of its inspection. */
  related?: readonly (string | null)[];
  /** The events that arrived after the running inspection began. Its result may not reflect them. */
  eventsMeanwhile?: DockerEvent[];
  /** As in the last request. */
  isGone?: boolean;
  /** The last report to the listener. Never rejects. */
  reporting?: Promise<void>;
  /** Begins the query after a pause, or requests it again. */
  timer?: NodeJS.Timeout;
}

/** The counters of the observation, for the status and the metrics. */
export interface ObjectStats {
  /** The number of objects of each kind. */
  readonly known: Partial<Record<ObjectKind, number>>;
  /** The number of objects that wait for an inspection. */
  readonly pending: number;
  readonly inspections: number;
  readonly changes: number;
  readonly reconciles: number;
  readonly failures: number;
}

/** Schedules the lists and inspections, and compares each result with the last one. */
export class ObservedObjects {
  readonly #options: ObservedObjectsOptions;
  readonly #limits: ObjectLimits;
  readonly #queries = new Map<string, Query>();
  readonly #lists: readonly Query[];
  /**
   * Queries that wait for a free slot. The oldest is first, so that a flood of events cannot starve a
   * removal.
   */
  readonly #ready = new Set<Query>();
  /**
   * The same for routine queries. They have a lower priority, so that an event does not wait for a whole
   * list.
   */
  readonly #readyRoutine = new Set<Query>();
  readonly #running = new Map<Query, Promise<void>>();
  /** Running queries that count against `concurrency`. */
  readonly #counted = new Set<Query>();
  /** The queries that have to succeed before the start is complete. */
  readonly #initial = new Set<Query>();
  readonly #complete = Promise.withResolvers<undefined>();
  /**
   * Resolves when each object that existed at the start is reported. Does not wait for those that cannot be
   * inspected.
   */
  readonly complete = this.#complete.promise;
  readonly #closing = new AbortController();
  readonly #stopping: StopSignals;
  #begun = 0;
  #reportRounds = 0;
  #subscription: { close(): void } | null = null;
  #timer: NodeJS.Timeout | undefined;
  #dormantListedAt = performance.now();
  #counts = { inspections: 0, changes: 0, reconciles: 0, failures: 0 };

  constructor(options: ObservedObjectsOptions) {
    this.#options = options;
    this.#limits = { ...objectDefaults, ...options.limits };
    this.#stopping = options.stopping ?? new StopSignals();
    this.#lists = objectKinds.map((kind) => this.#queryOf({ kind, id: null }));
  }

  start(): void {
    this.#subscription = this.#options.stream.subscribe((item) => {
      if (item.kind === 'event') this.#onEvent(item.event);
      // After a silent connection was replaced, the engine replays the events, so no list is needed.
      else if (item.dropout.reason !== 'renewed') this.#requestLists();
      if (item.kind === 'event')
        for (const affected of affectedBy(item.event)) this.request(affected, canWait(item.event, affected));
    });
    this.#timer = setInterval(() => {
      this.#requestLists(performance.now() - this.#dormantListedAt >= this.#limits.dormantEveryMs);
    }, this.#limits.reconcileEveryMs).unref();
  }

  /** Queries the engine soon. Also for changes that cause no event. */
  request(affected: Affected, canWait = false): void {
    const query = this.#queryOf(affected);
    query.isGone = affected.isGone === true;
    query.isRoutine = false;
    if (this.#readyRoutine.delete(query)) this.#ready.add(query);
    this.#makeDue(query, canWait);
  }

  #requestRoutine(affected: Affected): void {
    const query = this.#queryOf(affected);
    query.isGone = affected.isGone === true;
    if (!query.isDue) query.isRoutine = true;
    this.#makeDue(query, false);
  }

  #makeDue(query: Query, canWait: boolean): void {
    if (this.#closing.signal.aborted) return;
    if (query.isDue && (canWait || query.canWait !== true)) return;
    query.isDue = true;
    query.canWait = canWait;
    // If the query is running, `#finish` starts it again. Queries of one object never overlap, so its changes
    // are reported in order.
    if (!this.#running.has(query)) this.#beginSoon(query);
  }

  /**
   * True until the object is inspected, and while its inspection fails. If `id` is null: true if any object
   * of the kind is unknown.
   */
  isUnknown(kind: ObjectKind, id: string | null): boolean {
    if (this.#queries.get(nameOf({ kind, id: null }))?.digest === null) return true;
    const isOpen = (query: Query) => this.#isPending(query) || query.failures > 0;
    if (id === null) return [...this.#queries.values()].some((query) => query.kind === kind && isOpen(query));
    const query = this.#queries.get(nameOf({ kind, id }));
    return query !== undefined && (isOpen(query) || query.digest === '');
  }

  /** Reports all objects again, changed or not, because the listener now evaluates them differently. */
  reportAllAgain(): void {
    // Before the start, nothing was reported.
    if (this.#subscription === null) return;
    this.#reportRounds += 1;
    for (const query of this.#objects()) query.digest &&= '';
    this.#requestLists();
  }

  stats(): ObjectStats {
    const known: Partial<Record<ObjectKind, number>> = {};
    for (const { kind, digest } of this.#objects()) if (digest !== null) known[kind] = (known[kind] ?? 0) + 1;
    const pending = [...this.#queries.values()].filter((query) => this.#isPending(query)).length;
    return { known, pending, ...this.#counts };
  }

  /** The queries that fail. */
  failing(): (Affected & { readonly problem: string })[] {
    const all = [...this.#queries.values()].filter(({ failures }) => failures > 0);
    return all.map(({ kind, id, problem = '' }) => ({ kind, id, problem }));
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#subscription?.close();
    clearInterval(this.#timer);
    for (const { timer } of this.#queries.values()) clearTimeout(timer);
    this.#stopping.save();
    await Promise.all(this.#running.values());
    await Promise.all(this.#objects().flatMap(({ reporting }) => reporting ?? []));
  }

  #onEvent(event: DockerEvent): void {
    this.#stopping.onEvent(event);
    const query = this.#queries.get(nameOf({ kind: 'container', id: event.actorId }));
    if (!query || !takesOutOfService(event)) return;
    if (this.#running.has(query)) query.eventsMeanwhile?.push(event);
    const read = () => (query.last ? afterEvents(uncompress(query.last), [event]) : undefined);
    // If the listener fails, the inspection that follows each event reports the container again.
    this.#report(query, event.actorId, read).catch(() => undefined);
  }

  #requestLists(withDormant = true): void {
    if (withDormant) {
      this.#dormantListedAt = performance.now();
      for (const query of this.#objects()) query.isDormant = false;
    }
    for (const list of this.#lists) this.request(list);
  }

  #objects(): Query[] {
    return [...this.#queries.values()].filter(({ id }) => id !== null);
  }

  #isPending(query: Query): boolean {
    return query.isDue || this.#running.has(query);
  }

  #queryOf({ kind, id }: Affected): Query {
    const name = nameOf({ kind, id });
    const existing = this.#queries.get(name);
    if (existing) return existing;
    const query: Query = { kind, id, digest: null, isDue: false, failures: 0 };
    this.#queries.set(name, query);
    // An object that appears after all lists were read does not delay the start.
    const [first] = this.#initial;
    if (id === null || first?.id === null) this.#initial.add(query);
    return query;
  }

  #beginSoon(query: Query): void {
    const { debounceMs, lateDebounceMs } = this.#limits;
    clearTimeout(query.timer);
    query.timer = setTimeout(
      () => {
        query.canWait = false;
        (query.isRoutine === true ? this.#readyRoutine : this.#ready).add(query);
        this.#begin();
      },
      query.id === null ? 0 : query.canWait === true ? lateDebounceMs : debounceMs,
    ).unref();
  }

  #begin(): void {
    while (this.#counted.size < this.#limits.concurrency && !this.#closing.signal.aborted) {
      const isRoutineDue = this.#begun % ROUTINE_EVERY === 0 && this.#readyRoutine.size > 0;
      const queue = isRoutineDue || this.#ready.size === 0 ? this.#readyRoutine : this.#ready;
      const [query] = queue;
      if (!query) return;
      queue.delete(query);
      this.#begun += 1;
      query.isDue = false;
      this.#counted.add(query);
      const running = this.#run(query).finally(() => {
        this.#running.delete(query);
        this.#counted.delete(query);
        this.#finish(query);
        this.#begin();
      });
      this.#running.set(query, running);
    }
  }

  /** Waits for the engine, and lets another query begin if that takes long. */
  async #answerTo<T>(query: Query, answer: Promise<T>): Promise<T> {
    const slow = setTimeout(() => {
      this.#counted.delete(query);
      this.#begin();
    }, this.#limits.slowMs).unref();
    try {
      return await answer;
    } finally {
      clearTimeout(slow);
    }
  }

  /** Runs a query, and never throws. Logs only the first of several failures in a row, and the recovery. */
  async #run(query: Query): Promise<void> {
    const { log } = this.#options;
    const { signal } = this.#closing;
    const what = nameOf(query);
    const { failures } = query;
    try {
      const ctx: Ctx = { log, signal, requestId: 'objects' };
      if (query.id === null) await this.#list(ctx, query);
      else await this.#inspect(ctx, query, query.id);
      query.failures = 0;
      if (failures > 0)
        log.info({ what }, `registration update succeeded on attempt ${String(failures + 1)}`);
    } catch (reason) {
      if (signal.aborted) return;
      this.#counts.failures += 1;
      query.failures += 1;
      query.problem = AppError.from(reason).message;
      if (failures === 0)
        log.warn({ err: AppError.from(reason), what }, 'registration update failed; retrying');
    }
  }

  #finish(query: Query): void {
    if (this.#closing.signal.aborted) return;
    const { id, digest, isDue, failures } = query;
    if (failures === 0 || failures >= GIVE_UP_AFTER) this.#initial.delete(query);
    if (this.#initial.size === 0) this.#complete.resolve(undefined);
    if (isDue) this.#beginSoon(query);
    else if (failures > 0) {
      const { retryMinMs, retryMaxMs } = this.#limits;
      const pauseMs = backoffMs({ minMs: retryMinMs, maxMs: retryMaxMs }, failures);
      this.#requestAfter(query, pauseMs);
    } else if (id !== null && digest === null) this.#queries.delete(nameOf(query));
  }

  #requestAfter(query: Query, pauseMs: number): void {
    clearTimeout(query.timer);
    query.timer = setTimeout(() => {
      this.#requestRoutine(query);
    }, pauseMs).unref();
  }

  async #list(ctx: Ctx, list: Query): Promise<void> {
    const { kind } = list;
    const { objects } = this.#options;
    if (kind === 'container')
      for (const event of (await objects.pastSignals?.(ctx)) ?? []) this.#stopping.onEvent(event);
    const existing = await this.#answerTo(list, objects.list(ctx, kind));
    const known = this.#objects().flatMap((query) => (query.kind === kind ? [query.id] : []));
    const signalled = kind === 'container' ? this.#stopping.ids : [];
    const dormant = new Set<string | null>(
      existing.filter((id) => this.#queries.get(nameOf({ kind, id }))?.isDormant),
    );
    for (const id of new Set([...existing, ...known, ...signalled]))
      if (!dormant.has(id)) this.#requestRoutine({ kind, id });
    list.digest = '';
    if (!this.#lists.some((other) => other !== list && this.#isPending(other))) this.#counts.reconciles += 1;
  }

  async #inspect(ctx: Ctx, query: Query, id: string): Promise<void> {
    this.#counts.inspections += 1;
    const eventsMeanwhile = (query.eventsMeanwhile = []);
    const listedAt = this.#dormantListedAt;
    const inspected = query.isGone
      ? null
      : await this.#answerTo(query, this.#options.objects.inspect(ctx, query.kind, id));
    const isDormant = query.kind === 'volume' || asText(inspected?.['Name']).endsWith(ASLEEP);
    // If a dropout was reported meanwhile, this answer may be outdated, and the list that follows must not
    // skip the object.
    query.isDormant = isDormant && listedAt === this.#dormantListedAt;
    await this.#report(query, id, () => afterEvents(inspected, eventsMeanwhile));
  }

  /**
   * Reports an object after its earlier reports have finished.
   * @param read is called at that time, and returns the inspection; undefined: there is nothing to report
   */
  #report(query: Query, id: string, read: () => Inspected | null | undefined): Promise<void> {
    const report = (query.reporting ?? Promise.resolve()).then(async () => {
      const object = read();
      if (object === null) await this.#reportRemoval(query, id);
      else if (object) await this.#reportChange(query, id, object);
    });
    query.reporting = report.catch(() => undefined);
    return report;
  }

  #requestRelated(id: string): void {
    for (const query of this.#queries.values()) if (query.related?.includes(id)) this.request(query);
  }

  async #reportRemoval(query: Query, id: string): Promise<void> {
    if (query.kind === 'container') this.#stopping.forget(id);
    query.last = null;
    if (query.digest === null) return;
    await this.#options.onChange(query.kind, id, null);
    query.digest = null;
    this.#counts.changes += 1;
  }

  async #reportChange(query: Query, id: string, inspected: Inspected): Promise<void> {
    const { kind } = query;
    const object = stablePart(kind, kind === 'container' ? this.#stopping.mark(id, inspected) : inspected);
    const text = JSON.stringify(object);
    const digest = createHash('sha1').update(text).digest('base64');
    if (query.digest === digest) return;
    if (kind === 'container') {
      query.last = isRunning(object) && text.length <= MAX_KEPT_CHARS ? compress(text) : null;
      query.related = [imageIdOf(object), networkOwnerOf(object)];
    }
    if (kind === 'container' || kind === 'image') this.#requestRelated(id);
    const round = this.#reportRounds;
    // Clear the digest before the call: a listener that fails may have processed part of the object.
    query.digest = '';
    await this.#options.onChange(kind, id, object);
    // Keep the digest empty if `reportAllAgain` was called during `onChange`: the listener has to evaluate
    // this object again.
    query.digest = round === this.#reportRounds ? digest : '';
    this.#counts.changes += 1;
  }
}

/** Copies the result, because zlib returns a part of a larger buffer. */
function compress(text: string): Uint8Array {
  return new Uint8Array(deflateRawSync(text, { level: 1 }));
}

function uncompress(bytes: Uint8Array): Inspected {
  return JSON.parse(inflateRawSync(bytes).toString()) as Inspected;
}

function nameOf({ kind, id }: Affected): string {
  return id === null ? `list the objects of the kind ${kind}` : objectKeyOf({ kind, id });
}

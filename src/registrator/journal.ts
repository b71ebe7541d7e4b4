/**
 * The journal: the Docker events of this host, saved in shared state for `docker openebs events`.
 *
 * Events wait in a bounded queue, so that nothing else waits for the store. They are written in batches, one
 * transaction at a time. While the store is unavailable the queue fills, and then the oldest events are
 * dropped. The first transaction after the outage adds one record with their number and time range. An event
 * has the same key on every delivery (journal-records.ts), and existing keys are never overwritten, so
 * replays, retries and restarts cause no duplicates.
 *
 * The keys are read once, at the start, and kept in memory, so trimming costs only deletes. The journal is
 * trimmed after each write and every few minutes. Only this node writes its records, so deletes need no
 * comparison. A record changes only at the start, if it has a value that may not leave this host.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { type Ctx, withDeadline } from '../context.js';
import type { DockerEvent, StreamItem } from '../docker/docker-event.js';
import type { EventStream } from '../docker/event-stream.js';
import { AppError, hasCode } from '../errors.js';
import { createBackoff } from '../lib/retry.js';
import { isAborted, sleep } from '../lib/sleep.js';
import type { Log } from '../log.js';
import { keys } from '../cluster/state/keys.js';
import { records } from '../cluster/state/records.js';
import type { Entry, State } from '../cluster/state/state.js';
import {
  CLOCK_TOLERANCE_NANO,
  isRoutineEvent,
  keyAt,
  journalKey,
  noteOf,
  recordOf,
  redactedValueOf,
  timeOf,
} from './journal-records.js';
import { publicEvent } from './public-events.js';

export interface JournalOptions {
  state: State;
  stream: Pick<EventStream, 'subscribe'>;
  node: string;
  log: Log;
  limits?: Partial<JournalLimits>;
}

/** Numbers of events. metrics.ts explains each of them. */
export interface JournalStats {
  readonly records: number;
  readonly queued: number;
  readonly written: number;
  readonly duplicates: number;
  readonly filtered: number;
  readonly lost: number;
  readonly trimmed: number;
  /** Number of writes that have failed. */
  readonly failures: number;
}

type Put = Pick<Entry, 'key' | 'value'>;

interface Loss {
  count: number;
  sinceNano: string;
  untilNano: string;
}

/** Attempts for a transaction that the store rejects for a permanent reason. */
const MAX_REJECTIONS = 3;
/** So many of the largest records fit into `batchBytes`. */
const REDACTED_AT_ONCE = 25;

/** Queues the events of the stream, writes them in groups, and deletes old records. */
export class Journal {
  readonly #options: JournalOptions;
  readonly #limits: JournalLimits;
  readonly #queue: Put[] = [];
  #queuedBytes = 0;
  /** The new values of saved events. */
  readonly #toRedact: Put[] = [];
  readonly #index = new JournalIndex();
  readonly #closing = new AbortController();
  readonly #aborted = new AbortController();
  readonly #backoff;
  readonly #pace;
  readonly #subscription: { close(): void };
  readonly #running: Promise<void>;
  /** Aborts when there is something to write. */
  #hasWork = new AbortController();
  #loss: Loss | null = null;
  #failing = false;
  #counts = { written: 0, duplicates: 0, filtered: 0, lost: 0, trimmed: 0, failures: 0 };

  constructor(options: JournalOptions) {
    this.#options = options;
    this.#limits = { ...journalDefaults, ...options.limits };
    this.#backoff = createBackoff({ minMs: this.#limits.retryMinMs, maxMs: this.#limits.retryMaxMs });
    this.#pace = createPace({ perSecond: this.#limits.bytesPerSecond, burst: this.#limits.burstBytes });
    this.#subscription = options.stream.subscribe((item) => {
      this.accept(item.kind === 'event' ? { ...item, event: publicEvent(item.event) } : item);
    });
    this.#running = this.#run();
  }

  stats(): JournalStats {
    return { ...this.#counts, queued: this.#queue.length, records: this.#index.size };
  }

  /** Writes the queued events if the store answers in time. */
  async close(): Promise<void> {
    this.#subscription.close();
    this.#closing.abort();
    const timer = setTimeout(() => {
      this.#aborted.abort();
    }, this.#limits.closeTimeoutMs);
    await this.#running;
    clearTimeout(timer);
    if (this.#queue.length > 0)
      this.#options.log.warn(
        { count: this.#queue.length },
        'events lost at shutdown: they could not be saved in the journal in time',
      );
  }

  /** Queues an event of the plugin itself, with all its attributes. Docker's come from the stream. */
  accept(item: StreamItem): void {
    if (item.kind === 'dropout') {
      if (item.dropout.reason !== 'renewed')
        this.#enqueue(noteOf(this.#options.node, 'dropout', item.dropout));
    } else if (!this.#limits.includeRoutine && isRoutineEvent(item.event)) this.#counts.filtered += 1;
    else this.#enqueue(item.event);
  }

  /** A full queue drops its oldest events, but never the new one. */
  #enqueue(event: DockerEvent): void {
    const { queueRecords, queueBytes } = this.#limits;
    const put = this.#putOf(event);
    this.#queue.push(put);
    this.#queuedBytes += bytesOf(put);
    while (this.#queue.length > queueRecords || (this.#queuedBytes > queueBytes && this.#queue.length > 1)) {
      const time = timeOf(this.#dequeue().key);
      this.#lose(1, time, time);
    }
    this.#hasWork.abort();
  }

  #dequeue(): Put {
    const put = this.#queue.shift() ?? { key: '', value: '' };
    this.#queuedBytes -= bytesOf(put);
    return put;
  }

  #putOf(event: DockerEvent): Put {
    const { node } = this.#options;
    return { key: journalKey(node, event), value: records.event.encode(recordOf(node, event)) };
  }

  #lose(count: number, sinceNano: string, untilNano: string): void {
    this.#counts.lost += count;
    this.#loss ??= { count: 0, sinceNano, untilNano };
    this.#loss.count += count;
    if (BigInt(untilNano) > BigInt(this.#loss.untilNano)) this.#loss.untilNano = untilNano;
    if (BigInt(sinceNano) < BigInt(this.#loss.sinceNano)) this.#loss.sinceNano = sinceNano;
  }

  async #run(): Promise<void> {
    let loaded = false;
    while (!loaded && !this.#aborted.signal.aborted) loaded = await this.#untilDone((ctx) => this.#load(ctx));
    await this.#redactSaved();
    while (!this.#aborted.signal.aborted) {
      await this.#trim();
      if (!(await this.#workToDo())) return;
      const batch = this.#nextBatch();
      if (batch.length > 0) await this.#write(batch);
      // Limits the write rate. New events wait in the queue during this pause. If the queue overflows, the
      // oldest events are lost and counted.
      await this.#pace(totalBytesOf(batch), this.#closing.signal);
    }
  }

  async #load(ctx: Ctx): Promise<void> {
    const { entries } = await this.#options.state.range(ctx, keys.eventsOf(this.#options.node));
    for (const entry of entries) {
      const value = redactedValueOf(entry);
      if (value !== null) this.#toRedact.push({ key: entry.key, value });
      this.#index.add(entry.key, bytesOf({ key: entry.key, value: value ?? entry.value }));
    }
  }

  /** The next start continues if the journal closes first. */
  async #redactSaved(): Promise<void> {
    while (this.#toRedact.length > 0 && !this.#closing.signal.aborted) {
      const puts = this.#toRedact.splice(0, REDACTED_AT_ONCE);
      const then = puts.map(({ key, value }) => ({ put: key, value }));
      await this.#untilDone(async (ctx) => {
        await this.#options.state.transact(ctx, { if: [], then });
      });
      await this.#pace(totalBytesOf(puts), this.#closing.signal);
    }
  }

  /**
   * Waits until there are events to write, or it is time to trim. Returns false if the journal is closing and
   * has nothing left to write.
   */
  async #workToDo(): Promise<boolean> {
    const { batchRecords, trimEveryMs, flushMs } = this.#limits;
    const closing = this.#closing.signal;
    const isIdle = () => this.#queue.length === 0 && this.#loss === null;
    this.#hasWork = new AbortController();
    if (isIdle()) await sleep(trimEveryMs, AbortSignal.any([closing, this.#hasWork.signal]));
    // More events may follow at once. They are written together.
    if (!isIdle() && this.#queue.length < batchRecords) await sleep(flushMs, closing);
    return !isIdle() || !closing.aborted;
  }

  #nextBatch(): Put[] {
    const { batchRecords, batchBytes } = this.#limits;
    const taken: Put[] = [];
    // The store has accepted or rejected the previous batch, so it is available again: record how many events
    // were lost, and when.
    if (this.#loss !== null) {
      const detail = 'the plugin received events, but could not save them in time';
      taken.push(this.#putOf(noteOf(this.#options.node, 'lost', { reason: 'store', detail, ...this.#loss })));
      this.#loss = null;
    }
    for (let bytes = 0; this.#queue.length > 0 && taken.length < batchRecords;) {
      const put = this.#dequeue();
      taken.push(put);
      bytes += bytesOf(put);
      if (bytes > batchBytes) break;
    }
    const puts = new Map<string, Put>();
    for (const put of taken) {
      if (this.#index.has(put.key) || puts.has(put.key)) this.#counts.duplicates += 1;
      else puts.set(put.key, put);
    }
    return [...puts.values()];
  }

  async #write(batch: Put[]): Promise<void> {
    let puts = batch;
    const done = await this.#untilDone(async (ctx) => {
      while (puts.length > 0) {
        const result = await this.#options.state.transact(ctx, {
          if: puts.map(({ key }) => ({ key, absent: true })),
          then: puts.map(({ key, value }) => ({ put: key, value })),
        });
        if (result.ok) break;
        const absent = await this.#readAbsent(ctx, puts);
        this.#counts.duplicates += puts.length - absent.length;
        puts = absent;
      }
    });
    if (!done) {
      const times = batch.map(({ key }) => timeOf(key));
      this.#lose(puts.length, times[0] ?? '0', times.at(-1) ?? '0');
      return;
    }
    this.#counts.written += puts.length;
    for (const put of batch) this.#index.add(put.key, bytesOf(put));
  }

  async #readAbsent(ctx: Ctx, puts: readonly Put[]): Promise<Put[]> {
    const found = await Promise.all(puts.map(({ key }) => this.#options.state.get(ctx, key)));
    return puts.filter((_, index) => found[index] === null);
  }

  async #trim(): Promise<void> {
    for (;;) {
      const surplus = this.#index.surplus(this.#bounds(), this.#limits.batchRecords);
      if (surplus.length === 0) return;
      const done = await this.#untilDone(async (ctx) => {
        await this.#options.state.transact(ctx, { if: [], then: surplus.map((key) => ({ delete: key })) });
      });
      if (!done) return;
      this.#index.remove(surplus);
      this.#counts.trimmed += surplus.length;
    }
  }

  #bounds(): JournalBounds {
    const now = BigInt(Date.now()) * 1_000_000n;
    return {
      maxRecords: this.#limits.maxRecords,
      maxBytes: this.#limits.maxBytes,
      oldestKey: keyAt(this.#options.node, now - BigInt(this.#limits.maxAgeMs) * 1_000_000n),
      newestKey: keyAt(this.#options.node, now + CLOCK_TOLERANCE_NANO),
    };
  }

  /**
   * Retries while the store is unavailable. False if the store rejects the operation for good, or the journal
   * closes.
   */
  async #untilDone(operation: (ctx: Ctx) => Promise<void>): Promise<boolean> {
    const { signal } = this.#aborted;
    const ctx: Ctx = { log: this.#options.log, signal, requestId: 'journal' };
    for (let rejections = 0; rejections < MAX_REJECTIONS && !signal.aborted;) {
      try {
        await operation(withDeadline(ctx, this.#limits.callTimeoutMs));
        if (this.#failing) this.#options.log.info('Docker events are saved in the journal again');
        this.#failing = false;
        this.#backoff.reset();
        return true;
      } catch (reason) {
        const err = AppError.from(reason);
        this.#counts.failures += 1;
        if (hasCode(err, 'invalid_argument', 'internal')) rejections += 1;
        if (!this.#failing && !isAborted(signal))
          this.#options.log.warn({ err }, 'Docker events cannot be saved in the journal; retrying');
        this.#failing = true;
        await delay(this.#backoff.nextMs(), undefined, { signal, ref: false }).catch(() => undefined);
      }
    }
    return false;
  }
}

function bytesOf({ key, value }: Put): number {
  return Buffer.byteLength(key) + Buffer.byteLength(value);
}

function totalBytesOf(puts: readonly Put[]): number {
  return puts.reduce((sum, put) => sum + bytesOf(put), 0);
}

interface JournalBounds {
  maxRecords: number;
  maxBytes: number;
  /** Keys that sort before this one are too old. */
  oldestKey: string;
  /**
   * Keys that sort after this one come from a clock that was ahead. They are deleted first: otherwise they
   * would stay, and newer events would be deleted instead.
   */
  newestKey: string;
}

/** The keys of one node's journal, in memory, so that trimming reads nothing from shared state. */
export class JournalIndex {
  /**
   * Key -> bytes of its record in shared state. The keys are almost in order: events arrive late by seconds
   * at most.
   */
  readonly #sizes = new Map<string, number>();
  #totalBytes = 0;
  /** No key sorts after it. A full journal is trimmed after each write, which must not read all keys. */
  #lastKey = '';

  get size(): number {
    return this.#sizes.size;
  }

  has(key: string): boolean {
    return this.#sizes.has(key);
  }

  add(key: string, bytes: number): void {
    if (this.#sizes.has(key)) return;
    this.#sizes.set(key, bytes);
    this.#totalBytes += bytes;
    if (key > this.#lastKey) this.#lastKey = key;
  }

  /** The keys to delete so that the journal stays within the bounds: at most `atMost`. */
  surplus({ maxRecords, maxBytes, oldestKey, newestKey }: JournalBounds, atMost: number): string[] {
    let [count, bytes] = [this.size, this.#totalBytes];
    const isFull = () => count > maxRecords || bytes > maxBytes;
    const mayBeAhead = isFull() && this.#lastKey > newestKey;
    const ahead = mayBeAhead ? [...this.#sizes].filter(([key]) => key > newestKey) : [];
    const surplus = new Set<string>();
    for (const entries of [ahead, this.#sizes]) {
      for (const [key, size] of entries) {
        if (surplus.size === atMost || !(isFull() || key < oldestKey)) break;
        if (surplus.has(key)) continue;
        surplus.add(key);
        count -= 1;
        bytes -= size;
      }
    }
    return [...surplus];
  }

  remove(keys: readonly string[]): void {
    for (const key of keys) {
      this.#totalBytes -= this.#sizes.get(key) ?? 0;
      this.#sizes.delete(key);
    }
  }
}

const journalDefaults = {
  /** Records per node. May be exceeded for a moment, by one batch at most. */
  maxRecords: 10_000,
  /** Size of all records of a node. Needed because labels of containers may be long. */
  maxBytes: 16 * 2 ** 20,
  maxAgeMs: 7 * 24 * 3_600_000,
  /** Also write events of exec, health probes, top, attach and resize. */
  includeRoutine: false,
  batchRecords: 100,
  /** May be exceeded by one record. etcd refuses requests above 1.5 MiB. */
  batchBytes: 512 * 1024,
  /** Average write rate. etcd keeps old revisions for some minutes, so faster writes could fill its space. */
  bytesPerSecond: 256 * 1024,
  /** Bytes that may be written at once before `bytesPerSecond` applies. */
  burstBytes: 4 * 1024 * 1024,
  flushMs: 250,
  queueRecords: 10_000,
  queueBytes: 8 * 1024 * 1024,
  trimEveryMs: 600_000,
  callTimeoutMs: 5_000,
  retryMinMs: 250,
  retryMaxMs: 5_000,
  /** How long close() may take to write the queued events. */
  closeTimeoutMs: 2_000,
};

export type JournalLimits = typeof journalDefaults;

/**
 * Limits an average rate. The result resolves when the rate allows the amount, or when the signal aborts. It
 * never rejects.
 * @param burst amount that can be spent at once before the limit applies
 */
function createPace({ perSecond, burst }: { perSecond: number; burst: number }) {
  const msOf = (amount: number) => (amount / perSecond) * 1000;
  /** Until this time (monotonic clock), the amounts spent so far exceed the average rate. */
  let paidUntilMs = 0;
  return async (amount: number, signal: AbortSignal): Promise<void> => {
    const now = performance.now();
    paidUntilMs = Math.max(paidUntilMs, now - msOf(burst)) + msOf(amount);
    if (paidUntilMs > now) await sleep(paidUntilMs - now, signal);
  };
}

/**
 * Follows the engine's events for ever.
 *
 * Events are only hints, because some can be missing. dockerd keeps only the last 256 events, drops events
 * for slow readers without notice (and slows down for everybody while it waits for such a reader), forgets
 * all events when it restarts, and reports nothing that happened while it was down. So this reader reports a
 * `dropout` whenever events may be missing: after each connect, and after a stall of this process. A listener
 * that needs the real state then lists the objects again.
 *
 * After a reconnect, this reader requests the events since the last one, and those shortly before it: times
 * in the stream are not quite in order, and a Swarm event has the time when the Swarm's leader changed the
 * object, by the leader's clock. It skips events that it has seen before. It retries for ever. It replaces a
 * connection that was silent for long, because a connection can die unnoticed, for example behind a proxy.
 */
import { hash } from 'node:crypto';
import type { Readable } from 'node:stream';
import type Docker from 'dockerode';
import { AppError } from '../errors.js';
import { linesOf } from '../lib/lines.js';
import { RecentMap } from '../lib/recent-map.js';
import { createBackoff } from '../lib/retry.js';
import { isAborted, sleep } from '../lib/sleep.js';
import type { Log } from '../log.js';
import {
  eventIdentity,
  type EventListener,
  type DropoutReason,
  parseDockerEvent,
  type StreamItem,
} from './docker-event.js';
import { openEngine } from './engine-call.js';

const defaults = {
  overlapMs: 2_000,
  headerTimeoutMs: 15_000,
  /** A connection that was silent for this long is replaced. */
  silentMs: 300_000,
  backoffMinMs: 100,
  backoffMaxMs: 5_000,
  /** A connection that lasted this long resets the backoff. */
  goodAfterMs: 10_000,
  maxLineChars: 4 * 1024 * 1024,
  /** Number of events that are recognized if they arrive again. */
  remembered: 4_096,
  /**
   * If this process reads events with this delay or more, some may be missing: dockerd queues 1,024 for it,
   * waits 100 ms, then drops them.
   */
  stallMs: 1_000,
  /** Pause before a stall is reported. Several stalls in this time cause one dropout. */
  stallSettleMs: 5_000,
};

export type EventStreamLimits = typeof defaults;

export interface EventStreamOptions {
  socketPath: string;
  log: Log;
  limits?: Partial<EventStreamLimits>;
}

const SILENT = new Error('the stream was silent for too long');

/** The counters start at 0 with each process. */
export interface EventStreamStats {
  readonly connected: boolean;
  readonly connects: number;
  readonly events: number;
  /** Events that arrived again after a reconnect, and were skipped. */
  readonly duplicates: number;
  /** Lines that were too long, or no event. */
  readonly malformed: number;
}

/** Delivers events and dropouts to its listeners. It connects when it is created. */
export class EventStream {
  readonly #log: Log;
  readonly #socketPath: string;
  readonly #docker: Docker;
  readonly #limits: EventStreamLimits;
  readonly #listeners = new Set<EventListener>();
  readonly #backoff;
  readonly #stallCheck: NodeJS.Timeout;
  /** Identities of the last events. */
  readonly #recent: RecentMap<string, true>;
  readonly #startedNano = nowNano();
  readonly #closing = new AbortController();
  #connected = false;
  #lastSeenNano = this.#startedNano;
  #warned = false;
  #stalled: NodeJS.Timeout | undefined;
  #counts = { connects: 0, events: 0, duplicates: 0, malformed: 0 };

  constructor({ log, socketPath, limits }: EventStreamOptions) {
    this.#log = log;
    this.#socketPath = socketPath;
    this.#docker = openEngine(socketPath);
    this.#limits = { ...defaults, ...limits };
    this.#recent = new RecentMap(this.#limits.remembered);
    this.#backoff = createBackoff({ minMs: this.#limits.backoffMinMs, maxMs: this.#limits.backoffMaxMs });
    this.#stallCheck = this.#watchForStalls();
    void this.#follow();
  }

  subscribe(listener: EventListener): { close(): void } {
    this.#listeners.add(listener);
    if (this.#connected) {
      const detail = 'Docker may have sent events before the plugin began to record them: these are missing';
      this.#deliver(listener, dropout('connected', detail, this.#startedNano));
    }
    return { close: () => void this.#listeners.delete(listener) };
  }

  stats(): EventStreamStats {
    return { connected: this.#connected, ...this.#counts };
  }

  /** Closes the connection; listeners receive nothing more. */
  close(): void {
    this.#closing.abort();
    clearInterval(this.#stallCheck);
    clearTimeout(this.#stalled);
    this.#listeners.clear();
  }

  /** Opens one connection after the other. Never throws. */
  async #follow(): Promise<void> {
    const { signal } = this.#closing;
    let reason: DropoutReason = 'connected';
    while (!signal.aborted) {
      try {
        await this.#readUntilSilent(reason);
        reason = 'renewed';
        continue;
      } catch (cause) {
        if (this.#counts.connects > 0) reason = 'reconnected';
        const text = `the event stream of the Docker engine at ${this.#socketPath} failed`;
        const err = AppError.from(cause, 'unavailable', text);
        if (!this.#warned && !isAborted(signal))
          this.#log.warn({ err }, 'cannot read Docker events, retrying');
        this.#warned = true;
      } finally {
        this.#connected = false;
      }
      await sleep(this.#backoff.nextMs(), signal);
    }
  }

  /**
   * Returns when a connection was silent for too long.
   * @throws if it fails
   */
  async #readUntilSilent(reason: DropoutReason): Promise<void> {
    const { goodAfterMs, maxLineChars, silentMs } = this.#limits;
    const response = await this.#open();
    const openedAt = performance.now();
    const silence = setTimeout(() => response.destroy(SILENT), silentMs).unref();
    try {
      this.#onOpen(reason);
      for await (const line of linesOf(response, maxLineChars)) {
        silence.refresh();
        if (line === null) this.#onOverlong();
        else this.#onLine(line);
      }
      throw new AppError('unavailable', `the Docker engine at ${this.#socketPath} ended the event stream`);
    } catch (cause) {
      if (cause !== SILENT) throw cause;
    } finally {
      clearTimeout(silence);
      if (performance.now() - openedAt >= goodAfterMs) this.#backoff.reset();
    }
  }

  /** Returns when the engine has accepted the request: from then on, all events arrive. */
  async #open(): Promise<Readable> {
    const { headerTimeoutMs, overlapMs } = this.#limits;
    // Never a time in the future. The last event can have one if the clock was set back.
    const since = Math.min(Number(this.#lastSeenNano / 1_000_000n), Date.now()) - overlapMs;
    const late = new AbortController();
    const timer = setTimeout(() => {
      late.abort(new AppError('deadline_exceeded', `no answer within ${String(headerTimeoutMs)} ms`));
    }, headerTimeoutMs);
    try {
      const abortSignal = AbortSignal.any([this.#closing.signal, late.signal]);
      // The cast: dockerode's type does not say that this stream is the response of node:http.
      return (await this.#docker.getEvents({ since: since / 1000, abortSignal })) as unknown as Readable;
    } finally {
      clearTimeout(timer);
    }
  }

  #onOpen(reason: DropoutReason): void {
    this.#connected = true;
    this.#counts.connects += 1;
    if (this.#warned || reason === 'connected') this.#log.info('following Docker events');
    this.#warned = false;
    const detail = 'the plugin connected to the event stream of Docker: earlier events are possibly missing';
    this.#publish(dropout(reason, detail, this.#lastSeenNano));
  }

  #watchForStalls(): NodeJS.Timeout {
    const { stallMs, stallSettleMs } = this.#limits;
    const checkMs = stallMs / 2;
    let checkedAt = performance.now();
    let checkedEvents = 0;
    return setInterval(() => {
      const lateMs = performance.now() - checkedAt - checkMs;
      checkedAt = performance.now();
      const eventsBefore = checkedEvents;
      checkedEvents = this.#counts.events;
      if (lateMs < stallMs) return;
      this.#stalled ??= setTimeout(() => {
        this.#stalled = undefined;
        // dockerd drops events only when its queue is full, so some events would have arrived. On an
        // overloaded host, handling a needless dropout would cause the next stall.
        if (this.#counts.events === eventsBefore) return;
        const detail = `the plugin read Docker's events ${String(Math.round(lateMs))} ms late: some events are possibly missing`;
        if (this.#connected) this.#publish(dropout('stalled', detail, nowNano() - 60_000_000_000n));
      }, stallSettleMs).unref();
    }, checkMs).unref();
  }

  #onOverlong(): void {
    this.#counts.malformed += 1;
    this.#publish(dropout('overflow', 'skipped an event that was too long', this.#lastSeenNano));
  }

  #onLine(line: string): void {
    const event = parseDockerEvent(line);
    if (event === null) {
      this.#counts.malformed += 1;
      if (this.#counts.malformed === 1)
        this.#log.warn({ characters: line.length }, 'cannot parse a Docker event');
      return;
    }
    const nanos = BigInt(event.timeNano);
    // Ignores the time of a Swarm event: it comes from the clock of another host.
    if (event.scope !== 'swarm' && nanos > this.#lastSeenNano) this.#lastSeenNano = nanos;
    if (this.#isRepeated(eventIdentity(event))) {
      this.#counts.duplicates += 1;
      return;
    }
    this.#counts.events += 1;
    this.#publish({ kind: 'event', event });
  }

  #isRepeated(identity: string): boolean {
    // A digest, because other programs choose the length of the identity.
    const digest = hash('sha256', identity, 'base64');
    if (this.#recent.has(digest)) return true;
    this.#recent.set(digest, true);
    return false;
  }

  #publish(item: StreamItem): void {
    for (const listener of this.#listeners) this.#deliver(listener, item);
  }

  #deliver(listener: EventListener, item: StreamItem): void {
    try {
      listener(item);
    } catch (err) {
      this.#log.error(
        { err },
        'cannot process a Docker event because of an unexpected error: continuing with the next event',
      );
    }
  }
}

function nowNano(): bigint {
  return BigInt(Date.now()) * 1_000_000n;
}

function dropout(reason: DropoutReason, detail: string, sinceNano: bigint): StreamItem {
  const period = { sinceNano: String(sinceNano), untilNano: String(nowNano()) };
  return { kind: 'dropout', dropout: { reason, detail, ...period } };
}

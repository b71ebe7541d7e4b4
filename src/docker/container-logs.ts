/**
 * Reads the logs of many containers through Docker's API as one list, in the order of time.
 *
 * The log of a container can end or fall silent while it runs: its file is rotated, the engine restarts, or
 * its host is cut off. So it is read again from the last line.
 */
import { hash } from 'node:crypto';
import type { Readable } from 'node:stream';
import { isOwnContainer, roleInEvent } from './container-labels.js';
import { readText } from '../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import { linesOf } from '../lib/lines.js';
import { readTimedLines, type TimedLine } from '../lib/log-lines.js';
import { RecentMap } from '../lib/recent-map.js';
import { backoffMs } from '../lib/retry.js';
import { isAborted, sleep } from '../lib/sleep.js';
import { engineReports } from './error-texts.js';

/**
 * Sends a GET request to the engine.
 * @throws if it does not answer with status 200
 */
export type AskEngine = (path: string, signal: AbortSignal) => Promise<Readable>;

/** A line of a log, with its container. */
export interface LogLine extends TimedLine {
  /** ID of the container. */
  readonly id: string;
  /** Its name, from `nameOf`. */
  readonly container: string;
}

export interface LogQuery {
  /** Seconds since 1970, with up to nine decimals; empty: from the beginning. */
  readonly since: string;
  /** At most this number of earlier lines of each container; empty: all. */
  readonly tail: string;
  readonly follow: boolean;
  /**
   * Container ID -> time of the last known line. With this field, containers that have ended since are read
   * too.
   */
  readonly positions?: ReadonlyMap<string, string>;
  /**
   * Gets each container as the engine lists it, except the plugin's own. One that has just started has only
   * ID, name, image and labels.
   */
  readonly isWanted: (container: JsonObject) => boolean | Promise<boolean>;
  readonly nameOf: (container: JsonObject) => string;
  /** Gets the name of each container whose earlier lines `readLogs` cannot read completely. */
  readonly onIncomplete?: (container: string, reason: unknown) => void;
}

/** What a line occupies in memory besides its text. */
const LINE_BYTES = 500;
/** Estimates the memory that a line occupies, in bytes. */
export const sizeOf = ({ text }: LogLine) => text.length + LINE_BYTES;

/** Lines are held back this long, so that late lines from other hosts can be sorted in. */
const SETTLE_MS = 500;
/** The interval for listing containers. It also finds those of a host that was unavailable. */
const SCAN_MS = 5000;
/** If the reader is slower than the containers, their logs are read more slowly. */
const MAX_WAITING_CHARS = 8 * 2 ** 20;
const ANSWER_MS = 20_000;
const MAX_ANSWER_BYTES = 32 * 2 ** 20;
/**
 * Pause before a log is read again that had nothing new, for example because the container has the log driver
 * `none`.
 */
const MAX_PAUSE_MS = 60_000;
const RETRY_MS = 1000;
/** A log that is silent for this time is opened again. */
const SILENT_MS = 300_000;
/** How often the log of a container that has ended is read again if it breaks off. */
const LAST_RETRIES = 3;
const MAX_EVENT_CHARS = 2 ** 20;
/** The maximum number of containers whose last line is remembered, including removed ones. */
const MAX_POSITIONS = 10_000;
/** At least this number of the newest lines is recognized if the engine repeats them. */
const RECENT_LINES = 30_000;

/** Yields the lines that the matching containers have logged until now. */
export async function* readLogs(
  ask: AskEngine,
  query: LogQuery,
  signal: AbortSignal,
): AsyncGenerator<LogLine> {
  const now = String(Date.now() / 1000);
  const containers = await list(ask, query, signal, true);
  const earlier = containers.map((container) => {
    const onFailure = (reason: unknown) => query.onIncomplete?.(container.name, reason);
    return readOnce(ask, container, { since: query.since, until: now, tail: query.tail, onFailure }, signal);
  });
  yield* inOrder(earlier);
  if (query.follow) yield* followLogs(ask, { ...query, since: now }, signal);
}

interface Container {
  readonly id: string;
  readonly name: string;
}

/**
 * Asks the engine for JSON, with limits for size and time. One container can have hundreds of megabytes of
 * labels, and an engine can accept a request without answering it.
 */
export async function readJson(ask: AskEngine, path: string, signal: AbortSignal): Promise<unknown> {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(ANSWER_MS)]);
  return parseJson(await readText(await ask(path, limited), 'the answer', MAX_ANSWER_BYTES));
}

async function list(
  ask: AskEngine,
  { isWanted, nameOf }: LogQuery,
  signal: AbortSignal,
  all: boolean,
): Promise<Container[]> {
  const found = await readJson(ask, `/containers/json?all=${all ? '1' : '0'}`, signal);
  const wanted: Container[] = [];
  for (const one of Array.isArray(found) ? found.map(asObject) : [])
    if (!isOwnContainer(one) && (await isWanted(one)))
      wanted.push({ id: asText(one['Id']), name: nameOf(one) });
  return wanted;
}

/** Each source is in order of time. Waits for the next line of each. */
async function* inOrder(sources: readonly AsyncGenerator<LogLine>[]): AsyncGenerator<LogLine> {
  const waiting: { line: LogLine; source: AsyncGenerator<LogLine> }[] = [];
  const advance = async (source: AsyncGenerator<LogLine>) => {
    const next = await source.next();
    if (next.done === true) return;
    const line = next.value;
    // The newest line is first, so that the oldest one can be taken from the end.
    let at = waiting.length;
    while (at > 0 && (waiting[at - 1]?.line.time ?? '') < line.time) at -= 1;
    waiting.splice(at, 0, { line, source });
  };
  await Promise.all(sources.map(advance));
  for (let next = waiting.pop(); next; next = waiting.pop()) {
    yield next.line;
    await advance(next.source);
  }
}

/**
 * Yields the lines of the matching containers as they arrive, until the signal aborts. Also follows
 * containers that start later.
 */
export async function* followLogs(
  ask: AskEngine,
  query: LogQuery,
  signal: AbortSignal,
): AsyncGenerator<LogLine> {
  const logs = new FollowedLogs(ask, query, signal);
  void watchStarts(ask, query, signal, (container) => {
    void logs.follow(container);
  });
  let scannedAt = -Infinity;
  while (!signal.aborted) {
    if (performance.now() - scannedAt > SCAN_MS) {
      scannedAt = performance.now();
      void logs.scan();
    }
    yield* logs.takeSettled();
    await sleep(SETTLE_MS / 5, signal);
  }
}

/**
 * Detects repeated lines. When Docker 20.10 rotates a log, it sends the first lines of the new file twice.
 * Timestamps cannot detect that, because an older time can also mean that the clock was set back.
 */
class RecentLines {
  #newer = new Set<string>();
  #older = new Set<string>();

  /** True if the line has been seen recently. Otherwise remembers it. */
  repeats({ id, time, text }: LogLine): boolean {
    const digest = hash('sha1', `${id} ${time} ${text}`, 'base64');
    if (this.#newer.has(digest) || this.#older.has(digest)) return true;
    if (this.#newer.size === RECENT_LINES) [this.#newer, this.#older] = [new Set(), this.#newer];
    this.#newer.add(digest);
    return false;
  }
}

class FollowedLogs {
  readonly #ask: AskEngine;
  readonly #query: LogQuery;
  readonly #signal: AbortSignal;
  readonly #open = new Set<string>();
  /** ID -> time of the last line. */
  readonly #last = new RecentMap<string, string>(MAX_POSITIONS);
  readonly #recent = new RecentLines();
  #arrived: { readonly line: LogLine; readonly at: number }[] = [];
  #arrivedChars = 0;
  #hasScannedAll: boolean;
  #isScanning = false;

  constructor(ask: AskEngine, query: LogQuery, signal: AbortSignal) {
    this.#ask = ask;
    this.#query = query;
    this.#signal = signal;
    this.#hasScannedAll = query.positions === undefined;
    for (const [id, time] of query.positions ?? []) this.#last.set(id, time);
  }

  /** Follows all containers that run. Never rejects. */
  async scan(): Promise<void> {
    if (this.#isScanning) return;
    this.#isScanning = true;
    const containers = await list(this.#ask, this.#query, this.#signal, !this.#hasScannedAll).catch(
      () => null,
    );
    this.#isScanning = false;
    if (containers === null) return;
    this.#hasScannedAll = true;
    for (const container of containers) void this.follow(container);
  }

  /** Reads a log until its container has ended. Never rejects. */
  async follow(container: Container): Promise<void> {
    const { id } = container;
    if (this.#open.has(id)) return;
    this.#open.add(id);
    let emptyReads = 0;
    let retries = 0;
    while (!this.#signal.aborted) {
      const { hasNew, hasFailed } = await this.#read(container);
      if (await hasEnded(this.#ask, id, this.#signal)) {
        // Its last lines often say why it has ended.
        if (!hasFailed || retries === LAST_RETRIES) break;
        retries += 1;
      }
      emptyReads = hasNew ? 0 : emptyReads + 1;
      await sleep(backoffMs({ minMs: RETRY_MS, maxMs: MAX_PAUSE_MS }, emptyReads + 1), this.#signal);
    }
    this.#open.delete(id);
  }

  async #read(container: Container): Promise<{ readonly hasNew: boolean; readonly hasFailed: boolean }> {
    const { id } = container;
    const before = this.#last.get(id) ?? '';
    let hasFailed = false;
    const onFailure = () => {
      hasFailed = true;
    };
    const range = { since: unixTime(before) ?? this.#query.since, follow: true, onFailure };
    let newest = before;
    for await (const line of readOnce(this.#ask, container, range, this.#signal)) {
      // Lines of stdout and stderr can be slightly out of order, so skip only the lines from before this read
      // began.
      if (line.time <= before || this.#recent.repeats(line)) continue;
      if (line.time > newest) newest = line.time;
      this.#last.set(id, newest);
      this.#arrived.push({ line, at: performance.now() });
      this.#arrivedChars += sizeOf(line);
      while (this.#arrivedChars > MAX_WAITING_CHARS && !isAborted(this.#signal))
        await sleep(SETTLE_MS / 5, this.#signal);
    }
    return { hasNew: newest !== before, hasFailed };
  }

  /**
   * Removes the lines that have waited long enough and all that are older than those, and returns them in the
   * order of time.
   */
  takeSettled(): LogLine[] {
    const now = performance.now();
    let newest = '';
    for (const { line, at } of this.#arrived)
      if (now - at > SETTLE_MS && line.time > newest) newest = line.time;
    const lines = this.#arrived.map(({ line }) => line).filter(({ time }) => time <= newest);
    this.#arrived = this.#arrived.filter(({ line }) => line.time > newest);
    this.#arrivedChars -= lines.reduce((sum, line) => sum + sizeOf(line), 0);
    return lines.sort((one, other) => (one.time < other.time ? -1 : 1));
  }
}

/**
 * Takes the facts about a new container from its event, because a short-lived container may be gone before
 * the next list.
 */
async function watchStarts(
  ask: AskEngine,
  { since, isWanted, nameOf }: LogQuery,
  signal: AbortSignal,
  onStart: (container: Container) => void,
): Promise<void> {
  const filters = encodeURIComponent(JSON.stringify({ type: ['container'], event: ['start'] }));
  while (!signal.aborted) {
    try {
      const events = await ask(`/events?since=${since}&filters=${filters}`, signal);
      for await (const line of linesOf(events, MAX_EVENT_CHARS)) {
        const { ID, Attributes } = asObject(asObject(parseJson(line ?? ''))['Actor']);
        const labels = asObject(Attributes);
        if (asText(ID) === '' || roleInEvent(labels) !== '') continue;
        const container = {
          Id: ID,
          Names: [`/${asText(labels['name'])}`],
          Image: labels['image'],
          Labels: labels,
        };
        if (await isWanted(container)) onStart({ id: asText(ID), name: nameOf(container) });
      }
    } catch {
      // `scan` finds the containers until the engine answers again.
    }
    await sleep(RETRY_MS, signal);
  }
}

/** True if the container has ended. False if that is unknown, for example because the host is unavailable. */
async function hasEnded(ask: AskEngine, id: string, signal: AbortSignal): Promise<boolean> {
  try {
    const { State } = asObject(await readJson(ask, `/containers/${id}/json`, signal));
    return asObject(State)['Running'] !== true;
  } catch (reason) {
    return engineReports(reason, 'no_container');
  }
}

interface Range {
  readonly since: string;
  readonly until?: string;
  readonly tail?: string;
  readonly follow?: boolean;
  /** Called if the log breaks off. */
  readonly onFailure: (reason: unknown) => void;
}

/** Ends when the log ends, also after an error. */
async function* readOnce(
  ask: AskEngine,
  { id, name }: Pick<Container, 'id' | 'name'>,
  { since, until = '', tail = '', follow = false, onFailure }: Range,
  signal: AbortSignal,
): AsyncGenerator<LogLine> {
  const silent = new AbortController();
  let isWaitingForCaller = false;
  const timer = setTimeout(() => {
    // The log does not count as silent while the reader, such as `less`, has paused.
    if (isWaitingForCaller) timer.refresh();
    else silent.abort();
  }, SILENT_MS).unref();
  try {
    const both = AbortSignal.any([signal, silent.signal]);
    const given = Object.entries({ since, until, tail }).filter(([, value]) => value !== '');
    const query = new URLSearchParams([
      ...given,
      ['stdout', '1'],
      ['stderr', '1'],
      ['timestamps', '1'],
      ['follow', follow ? '1' : '0'],
    ] as [string, string][]);
    const stream = await ask(`/containers/${id}/logs?${query.toString()}`, both);
    for await (const line of readTimedLines(stream)) {
      isWaitingForCaller = true;
      yield { ...line, id, container: name };
      isWaitingForCaller = false;
      timer.refresh();
    }
  } catch (reason) {
    if (!engineReports(reason, 'no_log')) onFailure(reason);
  } finally {
    clearTimeout(timer);
  }
}

/** RFC 3339 -> seconds since 1970, without losing digits. */
function unixTime(time: string | undefined): string | undefined {
  const [, second = '', fraction = '0'] = /^(.*?)(?:\.(\d+))?Z$/.exec(time ?? '') ?? [];
  return second === '' ? undefined : `${String(Date.parse(`${second}Z`) / 1000)}.${fraction}`;
}

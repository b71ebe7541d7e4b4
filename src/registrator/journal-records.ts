/**
 * The records of the journals: what is saved of an event, and how to read the events of all hosts for a range
 * of time.
 *
 * Shared state can list keys only by prefix, and a journal may have megabytes. The keys begin with the time
 * in decimal digits, so some tens of prefixes cover any range. They are read from the newest to the oldest
 * until there are enough events. The newest prefixes cover little time, so a small limit reads little. Memory
 * holds the records of one prefix and one host at a time, and the result.
 */
import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { type Ctx, withDeadline } from '../context.js';
import {
  actionName,
  type DockerEvent,
  eventIdentity,
  type Dropout,
  routineActions,
} from '../docker/docker-event.js';
import { AppError } from '../errors.js';
import { roleInEvent } from '../docker/container-labels.js';
import { keys } from '../cluster/state/keys.js';
import { type EventRecord, records } from '../cluster/state/records.js';
import type { Entry, State } from '../cluster/state/state.js';
import { publicEvent } from './public-events.js';
import type { ActionOf } from '../docker/event-names.js';

/**
 * A record further in the future than this comes from a wrong clock. Smaller differences between hosts are
 * normal.
 */
export const CLOCK_TOLERANCE_NANO = 3_600_000_000_000n;
/** Digits of the time in a key: nanoseconds since 1970. */
const TIME_DIGITS = 20;

// Maximum sizes in bytes after JSON encoding. Labels can be very long, and the journal needs only their
// beginning.
const MAX_VALUE = 2048;
const MAX_NAME = 512;
const MAX_ATTRIBUTES = 16_384;

/**
 * True for events that the journal leaves out. The journal keeps health changes of the plugin's own
 * containers, because they explain problems with volumes.
 */
export function isRoutineEvent(event: DockerEvent): boolean {
  if (event.type !== 'container') return false;
  const name = actionName(event);
  if (name === 'health_status') return roleInEvent(event.attributes) === '';
  // The plugin reads files through a container that has no image, and so cannot run. For a protected project
  // it does so every minute.
  const { image = '', name: container = '' } = event.attributes;
  const isForFiles = image === '' && container.startsWith('openebs-') && roleInEvent(event.attributes) === '';
  return routineActions.includes(name) || isForFiles;
}

/** The record of an event. A value that was cut ends in "…", and the record has `truncated`. */
export function recordOf(node: string, event: DockerEvent): EventRecord {
  const attributes: [string, string][] = [];
  let bytes = 0;
  let truncated = false;
  for (const [name, value] of Object.entries(event.attributes)) {
    const pair: [string, string] = [cut(name, MAX_NAME), cut(value, MAX_VALUE)];
    bytes += encodedBytes(pair[0]) + encodedBytes(pair[1]);
    if (pair[0] !== name || pair[1].endsWith('…')) truncated = true;
    if (bytes > MAX_ATTRIBUTES) {
      truncated = true;
      break;
    }
    attributes.push(pair);
  }
  return {
    schema: 1,
    node,
    type: event.type,
    action: cut(event.action, MAX_NAME),
    actor: cut(event.actorId, MAX_NAME),
    attributes: Object.fromEntries(attributes),
    scope: event.scope,
    timeNano: event.timeNano,
    ...(truncated ? { truncated } : {}),
  };
}

/** The types whose events have labels or settings of users. The plugin has no events of these types. */
const TYPES_WITH_LABELS = ['container', 'image', 'daemon'];

/**
 * Returns the new value for a saved event that has more than `publicEvent` allows today. Null if the event
 * can stay as it is.
 */
export function redactedValueOf(entry: Pick<Entry, 'key' | 'value'>): string | null {
  const saved = records.event.decodeOrNull(entry);
  if (saved === null || !TYPES_WITH_LABELS.includes(saved.type)) return null;
  const allowed = publicEvent(saved);
  return isDeepStrictEqual(allowed, saved) ? null : records.event.encode(allowed);
}

/**
 * An event of type `journal` that reports missing events between `since` and `until`. Action `dropout`:
 * events may have been missed, for example before the plugin started. Action `lost`: `count` events were
 * received but could not be saved.
 */
export function noteOf(
  node: string,
  action: ActionOf<'journal'>,
  dropout: Omit<Dropout, 'reason'> & { reason: string },
) {
  const { reason, detail, sinceNano: since, untilNano: until, count } = dropout;
  const attributes = {
    reason,
    detail,
    since,
    until,
    ...(count === undefined ? {} : { count: String(count) }),
  };
  return { type: 'journal', action, actorId: node, attributes, scope: 'local', timeNano: until };
}

/**
 * The key of an event in the journal. It is the same on every delivery, so no event is saved twice. Keys sort
 * by time, and a hash distinguishes events of the same nanosecond.
 */
export function journalKey(node: string, event: DockerEvent): string {
  const hash = createHash('sha256').update(eventIdentity(event)).digest('hex').slice(0, 16);
  return keys.event(node, timeDigits(BigInt(event.timeNano)), hash);
}

/** A key that sorts before all events of this moment and after all earlier ones. */
export function keyAt(node: string, nanos: bigint): string {
  return keys.event(node, timeDigits(nanos < 0n ? 0n : nanos), '');
}

/** The time in a key, in nanoseconds since 1970. 0 for a key without a time. */
export function timeOf(key: string): string {
  const time = /(\d{20})-[^/]*$/.exec(key)?.[1];
  return time === undefined ? '0' : BigInt(time).toString();
}

/** The time as digits of a key, with leading zeros, so that keys sort by time. */
function timeDigits(nanos: bigint): string {
  return nanos.toString().padStart(TIME_DIGITS, '0');
}

function encodedBytes(text: string): number {
  return Buffer.byteLength(JSON.stringify(text));
}

function cut(text: string, maxBytes: number): string {
  if (text.length <= maxBytes && encodedBytes(text) <= maxBytes) return text;
  let kept = text.slice(0, maxBytes);
  for (let bytes = encodedBytes(kept); bytes > maxBytes - 3; bytes = encodedBytes(kept))
    kept = kept.slice(0, Math.floor((kept.length * (maxBytes - 3)) / bytes));
  return `${kept}…`;
}

export interface JournalQuery {
  /** Events of this node alone. Missing: events of all nodes. */
  readonly node?: string | undefined;
  /**
   * Start and end of the range, both inclusive, in nanoseconds since 1970. A missing end means one hour from
   * now, because the clocks of the hosts differ.
   */
  readonly sinceNano?: bigint | undefined;
  readonly untilNano?: bigint | undefined;
  /** Events with one of these types, e.g. `container`. Type `journal` reports missing events. */
  readonly types?: readonly string[] | undefined;
  /**
   * Events with one of these actions. The part after a colon is optional: `health_status` finds
   * `health_status: healthy`.
   */
  readonly actions?: readonly string[] | undefined;
  /** ID of the object, at least its first 12 digits, or its name. */
  readonly actor?: string | undefined;
  /** 1 to 10000; 1000 if it is missing. */
  readonly limit?: number | undefined;
}

/** An event as the journal has saved it. */
export interface JournalEvent {
  readonly node: string;
  readonly type: string;
  readonly action: string;
  readonly actor: string;
  readonly attributes: Readonly<Record<string, string>>;
  readonly scope: string;
  readonly timeNano: string;
  /** Set if the event was too large to be saved completely. */
  readonly truncated?: true;
}

interface TimeRange {
  readonly sinceNano: bigint;
  readonly untilNano: bigint;
}

const DEFAULT_LIMIT = 1_000;
const MAX_LIMIT = 10_000;
/** Limit for the whole result, as it has to fit into the plugin's memory. */
const MAX_CHARS = 8 * 1024 * 1024;
const READ_TIMEOUT_MS = 20_000;
/** Digits of the longest prefix. It covers 10^12 ns, about 17 minutes. */
const SLICE_DIGITS = 8;
const SLICE_NANO = 10n ** BigInt(TIME_DIGITS - SLICE_DIGITS);

/**
 * Reads the events that match the query from the journals of one host, or of all.
 * @returns `events`: sorted by time, the newest last. `truncated`: more events match, and `events` has only
 * the newest of them. `damaged`: number of skipped records, which are damaged or of a newer version.
 * @throws AppError `invalid_argument` for an invalid limit or range, `deadline_exceeded` after 20 s, and what
 * `State.range` throws
 */
export async function readJournal(ctx: Ctx, state: Pick<State, 'range'>, query: JournalQuery) {
  const limit = limitOf(query);
  const range = rangeOf(query);
  const limited = withDeadline(ctx, READ_TIMEOUT_MS);
  const nodes = query.node === undefined ? await nodesOf(limited, state) : [query.node];
  const newestFirst: JournalEvent[] = [];
  let chars = 0;
  let damaged = 0;
  const page = (truncated: boolean) => ({ events: newestFirst.toReversed(), truncated, damaged });
  for (const slice of timeSlices(range.sinceNano, range.untilNano)) {
    let newest: Found[] = [];
    for (const node of nodes) {
      const { entries } = await state.range(limited, keys.eventsOf(node) + slice);
      // One event more than the limit, to know whether the result is truncated.
      const wanted = limit - newestFirst.length + 1;
      const read = selectNewest(entries, query, range, wanted);
      damaged += read.damaged;
      newest = [...newest, ...read.found].sort(newerFirst).slice(0, wanted);
    }
    for (const { event, size } of newest) {
      chars += size;
      if (newestFirst.length === limit || chars > MAX_CHARS) return page(true);
      newestFirst.push(event);
    }
  }
  return page(false);
}

/**
 * Prefixes of decimal times that cover a range, the newest first. No two prefixes overlap. The first and the
 * last prefix may also cover times outside of the range.
 */
export function timeSlices(sinceNano: bigint, untilNano: bigint): string[] {
  const first = Number(sinceNano / SLICE_NANO);
  const slices: string[] = [];
  let end = Number(untilNano / SLICE_NANO) + 1;
  while (end > first) {
    let digits = 0;
    while (digits < SLICE_DIGITS && end % 10 ** (digits + 1) === 0 && end - 10 ** (digits + 1) >= first)
      digits += 1;
    const width = SLICE_DIGITS - digits;
    slices.push(width === 0 ? '' : String(end / 10 ** digits - 1).padStart(width, '0'));
    end -= 10 ** digits;
  }
  return slices;
}

function limitOf({ limit = DEFAULT_LIMIT }: JournalQuery): number {
  if (Number.isInteger(limit) && limit >= 1 && limit <= MAX_LIMIT) return limit;
  throw new AppError(
    'invalid_argument',
    `invalid limit ${String(limit)}: use 1 to ${String(MAX_LIMIT)}; to see more events, query several time ranges`,
  );
}

function rangeOf({ sinceNano = 0n, untilNano }: JournalQuery): TimeRange {
  const soon = BigInt(Date.now()) * 1_000_000n + CLOCK_TOLERANCE_NANO;
  if (untilNano !== undefined && untilNano < sinceNano)
    throw new AppError('invalid_argument', 'the time range ends before it begins: swap since and until');
  return { sinceNano: clamp(sinceNano), untilNano: clamp(untilNano ?? soon) };
}

/** The nearest time that fits into the digits of a key. */
function clamp(nanos: bigint): bigint {
  const latest = 10n ** BigInt(TIME_DIGITS) - 1n;
  if (nanos < 0n) return 0n;
  return nanos > latest ? latest : nanos;
}

async function nodesOf(ctx: Ctx, state: Pick<State, 'range'>): Promise<string[]> {
  const { entries } = await state.range(ctx, keys.nodes);
  return entries.map(({ key }) => key.slice(keys.nodes.length));
}

interface Found {
  /** Time and hash from the key, so that events sort by time. */
  readonly at: string;
  readonly event: JournalEvent;
  readonly size: number;
}

function newerFirst(a: Found, b: Found): number {
  if (a.at === b.at) return 0;
  return a.at < b.at ? 1 : -1;
}

/** @param entries of one node, so the oldest is first */
function selectNewest(entries: readonly Entry[], query: JournalQuery, range: TimeRange, atMost: number) {
  const [since, until] = [timeDigits(range.sinceNano), timeDigits(range.untilNano)];
  const found: Found[] = [];
  let damaged = 0;
  for (const { key, value } of entries.toReversed()) {
    if (found.length === atMost) break;
    const at = key.slice(key.lastIndexOf('/') + 1);
    const time = /^(\d{20})-/.exec(at)?.[1];
    if (time !== undefined && (time < since || time > until)) continue;
    const event = time === undefined ? null : decodeEvent(key, value);
    if (event === null) damaged += 1;
    else if (matches(event, query)) found.push({ at, event, size: value.length });
  }
  return { found, damaged };
}

/** Decodes an event. Returns null for a damaged record, so that the others are still shown. */
function decodeEvent(key: string, value: string): JournalEvent | null {
  try {
    const record = records.event.decode(key, value);
    const { node, type, action, actor, attributes, scope, timeNano } = record;
    const truncated = record['truncated'] === true ? { truncated: true as const } : {};
    return { node, type, action, actor, attributes, scope, timeNano, ...truncated };
  } catch {
    return null;
  }
}

function matches(event: JournalEvent, { types, actions, actor }: JournalQuery): boolean {
  if (types && !types.includes(event.type)) return false;
  if (actions && !actions.includes(event.action) && !actions.includes(actionName(event))) return false;
  return actor === undefined || isAbout(event, actor);
}

function isAbout({ actor, attributes }: JournalEvent, wanted: string): boolean {
  if (actor === wanted || attributes['name'] === wanted) return true;
  return /^(sha256:)?[0-9a-f]{12,}$/.test(wanted) && actor.startsWith(wanted);
}

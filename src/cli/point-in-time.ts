/** The option `--at`, with which rollbacks and restores name a point in time. */
import { parseDuration, span } from '../lib/duration.js';
import { quote } from '../lib/text.js';
import { exitCodes, Failure } from './command.js';

const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d{1,9})?)?)? ?(Z|UTC|[+-]\d\d:\d\d)?$/;

/** Completes an error about a value of `--at`. */
export const TIME_FORMS =
  'yesterday, a date such as 2026-12-24, a time such as "2026-12-24 18:30", or an age such as 3h';

/**
 * Returns the last millisecond that the user means, or undefined if the text is no time. So `03:00` includes
 * a backup of 03:00:20, and a date includes the backups of that day. A time without a zone is local.
 */
export function parsePointInTime(typed: string, nowMs: number): number | undefined {
  const agoMs = parseDuration(typed);
  if (agoMs !== undefined) return Math.max(0, nowMs - agoMs);
  const [, date = '', minute = '23:59', second = ':59', zone = ''] = TIME.exec(withDate(typed, nowMs)) ?? [];
  // Date.parse turns February 30 into March 2.
  if (new Date(date).toJSON() !== `${date}T00:00:00.000Z`) return undefined;
  const ms = Date.parse(`${date}T${minute}${second.slice(0, 3)}.999${zone.replace('UTC', 'Z')}`);
  return Number.isNaN(ms) ? undefined : ms;
}

/** Replaces `today` or `yesterday` with its local date. A time may follow the word. */
function withDate(typed: string, nowMs: number): string {
  return typed.replace(/^(today|yesterday)\b/, (word) => {
    const day = new Date(nowMs);
    if (word === 'yesterday') day.setDate(day.getDate() - 1);
    return localTimeOf(day).slice(0, 10);
  });
}

/** Such as `2026-12-24 18:30`. */
function localTimeOf(date: Date): string {
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 16).replace('T', ' ');
}

/** Such as `14 h`. */
export function timeSince(time: string): string {
  return span(Math.max(0, Date.now() - Date.parse(time)) / 1000);
}

/** Such as `2026-12-24 18:30, 14 h ago`. The time is local, as `--at` takes it. */
export function describeTime(time: string): string {
  return `${localTimeOf(new Date(time))}, ${timeSince(time)} ago`;
}

/** A state to which something can return. */
export interface Point {
  readonly name: string;
  /** RFC 3339. */
  readonly createdAt: string;
  /** `rollback`: the user has discarded this state, so no time means it. */
  readonly kind?: string;
}

/**
 * Returns the point with this name, or else the newest one up to this time. Undefined if the text is neither
 * a name nor a time.
 * @param things completes the error "there is no ...", for example `snapshot of volume db`
 * @throws Failure if all points are newer than the time
 */
export function findPoint<One extends Point>(
  points: readonly One[],
  at: string,
  things: string,
): One | undefined {
  const named = points.find(({ name }) => name === at);
  const atMs = parsePointInTime(at, Date.now());
  if (named || atMs === undefined) return named;
  const sorted = points
    .filter(({ kind }) => kind !== 'rollback')
    .toSorted((one, other) => Date.parse(one.createdAt) - Date.parse(other.createdAt));
  const found = sorted.findLast(({ createdAt }) => Date.parse(createdAt) <= atMs);
  if (found) return found;
  const oldest = sorted[0] ? `: the oldest one is from ${sorted[0].createdAt}` : '';
  throw new Failure(exitCodes.failed, `there is no ${things} as old as ${quote(at)}${oldest}`);
}

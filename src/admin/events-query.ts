/** Parses the query of a request for events. */
import { z } from 'zod';
import { AppError } from '../errors.js';
import { parseDuration } from '../lib/duration.js';
import { quote } from '../lib/text.js';

/**
 * Selects events from the journals. An undefined field does not restrict the selection, except `limit`: then
 * a default applies.
 */
export interface EventsQuery {
  /** Nanoseconds since 1970, like `untilNano`. Events at exactly these times match. */
  readonly sinceNano: bigint | undefined;
  readonly untilNano: bigint | undefined;
  readonly types: readonly string[] | undefined;
  readonly actions: readonly string[] | undefined;
  readonly actor: string | undefined;
  readonly node: string | undefined;
  readonly limit: number | undefined;
}

/** The parameters of `GET /v1/events`. */
export const eventsInput = z.strictObject({
  /** See `parseTimePoint`, also for `until`. */
  since: z.string().optional(),
  until: z.string().optional(),
  /** Several values are separated by commas, also in `action`. */
  type: z.string().optional(),
  action: z.string().optional(),
  actor: z.string().optional(),
  node: z.string().optional(),
  limit: z.string().optional(),
});

/**
 * @param nowMs current time; durations such as `10m` are subtracted from it
 * @throws AppError `invalid_argument` with the allowed values
 */
export function eventsQueryOf(given: z.output<typeof eventsInput>, nowMs: number): EventsQuery {
  const read = <Value>(
    name: keyof typeof given,
    parse: (name: string, text: string) => Value,
  ): Value | undefined => {
    const text = given[name];
    return text === undefined ? undefined : parse(name, text);
  };
  const time = (name: string, text: string) => parseTimePoint(name, text, nowMs);
  return {
    sinceNano: read('since', time),
    untilNano: read('until', time),
    types: read('type', listOf),
    actions: read('action', listOf),
    actor: read('actor', nonEmpty),
    node: read('node', nonEmpty),
    limit: read('limit', numberOf),
  };
}

function nonEmpty(name: string, text: string): string {
  if (text !== '') return text;
  throw new AppError(
    'invalid_argument',
    `${name} contains an empty value: remove the empty value, or leave ${name} out to get all events`,
  );
}

/**
 * Splits at commas. So an action with a comma, such as `exec_start: ls a,b`, is only found by its name,
 * `exec_start`.
 */
function listOf(name: string, text: string): string[] {
  return text.split(',').map((one) => nonEmpty(name, one));
}

function numberOf(name: string, text: string): number {
  if (/^\d{1,9}$/.test(text)) return Number(text);
  throw new AppError('invalid_argument', `${name} is ${quote(text)}: give a whole number`);
}

/** The allowed forms of a point in time, for messages. */
const timePointSyntax =
  'a time like 2026-01-02T03:04:05.678Z (RFC 3339, with time zone), seconds since 1970 like 1767323045.678, ' +
  'or a duration before now like 10m or 1h30m (units: ms, s, m, h, d)';

const NANOS_PER_MS = 1_000_000n;

/**
 * Converts a point in time, in the forms that `docker events --since` accepts, to nanoseconds since 1970. The
 * result is a bigint, because a number is not precise enough to distinguish two events that follow each other
 * closely. A time before 1970 becomes 0.
 * @param name of the parameter, for the message
 * @param nowMs now, as Date.now(): durations count back from here
 * @throws AppError `invalid_argument` that says what is allowed
 */
export function parseTimePoint(name: string, text: string, nowMs: number): bigint {
  const nanos = fromUnix(text) ?? fromAgo(text, nowMs) ?? fromRfc3339(text);
  if (nanos === undefined)
    throw new AppError('invalid_argument', `${name} is ${quote(text)}: give ${timePointSyntax}`);
  return nanos < 0n ? 0n : nanos;
}

function fromUnix(text: string): bigint | undefined {
  const match = /^(\d{1,11})(?:\.(\d{1,9}))?$/.exec(text);
  if (match === null) return undefined;
  return BigInt(match[1] ?? '') * 1_000_000_000n + fraction(match[2]);
}

function fromAgo(text: string, nowMs: number): bigint | undefined {
  if (!/^(?:[\d.]+[a-z]+){1,8}$/.test(text)) return undefined;
  let agoMs = 0;
  for (const [part] of text.matchAll(/[\d.]+[a-z]+/g)) agoMs += parseDuration(part) ?? NaN;
  return Number.isNaN(agoMs) ? undefined : BigInt(nowMs - agoMs) * NANOS_PER_MS;
}

// A "+" that was not escaped in a query string arrives as a space. So a space before the time zone offset
// means "+".
const rfc3339 =
  /^(\d{4}-\d\d-\d\d)[Tt](\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(?:[Zz]|([+ -])([01]\d|2[0-3]):([0-5]\d))$/;

function fromRfc3339(text: string): bigint | undefined {
  const [, date = '', time = '', digits, sign, hours = '0', minutes = '0'] = rfc3339.exec(text) ?? [];
  const local = `${date}T${time}.000Z`;
  const ms = Date.parse(local);
  // Date.parse turns February 30 into March 2.
  if (Number.isNaN(ms) || new Date(ms).toISOString() !== local) return undefined;
  const offsetMs = (Number(hours) * 60 + Number(minutes)) * 60_000 * (sign === '-' ? -1 : 1);
  return BigInt(ms - offsetMs) * NANOS_PER_MS + fraction(digits);
}

function fraction(digits = ''): bigint {
  return BigInt(digits.padEnd(9, '0'));
}

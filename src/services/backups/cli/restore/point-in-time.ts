/** Reads the value of `backup restore --at`. */
import { parseDuration } from '../../../../lib/duration.js';
import type { ValueType } from '../../../../cli/command-line/values.js';

const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d{1,9})?)?)? ?(Z|UTC|[+-]\d\d:\d\d)?$/;

/**
 * Returns the last millisecond that the user means, or undefined if the text is no time. So `03:00` includes
 * a backup of 03:00:20, and a date includes the backups of that day. A time without a zone is local.
 */
export function parsePointInTime(typed: string, nowMs: number): number | undefined {
  const agoMs = parseDuration(typed);
  if (agoMs !== undefined) return Math.max(0, nowMs - agoMs);
  const [, date = '', minute = '23:59', second = ':59', zone = ''] = TIME.exec(typed) ?? [];
  // Date.parse turns February 30 into March 2.
  if (new Date(date).toJSON() !== `${date}T00:00:00.000Z`) return undefined;
  const ms = Date.parse(`${date}T${minute}${second.slice(0, 3)}.999${zone.replace('UTC', 'Z')}`);
  return Number.isNaN(ms) ? undefined : ms;
}

/** Accepts a date, a time, or a duration before now, and converts it to milliseconds since 1970. */
export const pointInTime: ValueType<number> = {
  placeholder: 'TIME',
  allowed:
    'a date such as 2026-12-24, a time such as "2026-12-24 18:30", or a duration before now such as 3h',
  parse: (typed) => parsePointInTime(typed, Date.now()),
};

import { afterEach, expect, it } from 'vitest';
import { dayStart } from '../../../src/config/values.js';
import { useDayStart } from '../../../src/lib/day-start.js';
import { type Period, periodNumber } from '../../../src/lib/time-schedule.js';

afterEach(() => {
  useDayStart({ minutes: 0, timeZone: 'UTC' });
});

/** Returns the times in UTC at which the period changes. */
function changesOf(period: Period, from: string, days: number): string[] {
  const times = Array.from({ length: days * 96 }, (_, step) => new Date(Date.parse(from) + step * 900_000));
  return times
    .filter((time, step) => step > 0 && periodNumber(period, time) !== periodNumber(period, times[step - 1]!))
    .map((time) => time.toISOString().slice(5, 16));
}

it.each<[string, Period, string, string[]]>([
  ['03:00 America/Los_Angeles', 'daily', '2026-01-01', ['01-01T11:00', '01-02T11:00', '01-03T11:00']],
  ['04:30 Asia/Kathmandu', 'daily', '2026-01-01', ['01-01T22:45', '01-02T22:45', '01-03T22:45']],
  ['03:00 Asia/Tokyo', 'weekly', '2026-01-03', ['01-04T18:00']],
  ['03:00 Asia/Tokyo', 'monthly', '2026-01-30', ['01-31T18:00']],
  // That time does not exist on 29 March, and exists twice on 25 October.
  ['02:30 Europe/Berlin', 'daily', '2026-03-28', ['03-28T01:30', '03-29T01:00', '03-30T00:30']],
  ['02:30 Europe/Berlin', 'daily', '2026-10-24', ['10-24T00:30', '10-25T00:30', '10-26T01:30']],
])('with DAY_START=%s, each %s period from %s on begins once', (setting, period, from, expected) => {
  useDayStart(dayStart(setting));
  expect(changesOf(period, from, 3)).toEqual(expected);
});

it.each(['', '3', '24:00', '03:60', '03:00 Europe/Atlantis'])('rejects "%s"', (setting) => {
  expect(() => dayStart(setting)).toThrow('is not allowed');
});

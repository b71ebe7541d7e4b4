import { expect, it } from 'vitest';
import {
  duePeriods,
  formatSchedule,
  parseSchedule,
  type Schedule,
  type ScheduledCopy,
} from '../../../src/lib/time-schedule.js';
import { applyRules, expiredOf, keepBySchedule } from '../../../src/lib/retention.js';

function expiredCopies(schedule: Schedule, copies: readonly ScheduledCopy[]): ScheduledCopy[] {
  return expiredOf(applyRules(copies, [keepBySchedule(schedule, copies)]));
}

const HOUR_MS = 3_600_000;

const scheduleOf = (text: string) => parseSchedule(text)!;

/** Follows a schedule at these times, and returns the copies that are left. */
function follow(text: string, times: readonly string[], before: readonly ScheduledCopy[] = []) {
  const schedule = scheduleOf(text);
  let copies = [...before];
  for (const createdAt of times) {
    const periods = duePeriods(schedule, copies, new Date(createdAt));
    if (periods.length > 0) copies.push({ createdAt, periods });
    const expired = expiredCopies(schedule, copies);
    copies = copies.filter((copy) => !expired.includes(copy));
  }
  return copies;
}

function hours(first: string, count: number): string[] {
  return Array.from({ length: count }, (_, hour) =>
    new Date(Date.parse(first) + hour * HOUR_MS).toISOString(),
  );
}

const timesOf = (copies: readonly ScheduledCopy[]) => copies.map(({ createdAt }) => createdAt.slice(0, 13));

it.each([
  ['daily:7, hourly:24', 'hourly:24,daily:7'],
  ['monthly:1000,weekly:1', 'weekly:1,monthly:1000'],
  ['none', ''],
  ['', ''],
])('reads %j as %j', (text, normal) => {
  expect(formatSchedule(scheduleOf(text))).toBe(normal);
});

it.each([
  'hourly',
  'hourly:0',
  'hourly:-1',
  'hourly:1001',
  'hourly:1.5',
  'daily:1,daily:2',
  'yearly:1',
  'daily:1,',
  'none,daily:1',
  'constructor:1',
])('rejects %j', (text) => {
  expect(parseSchedule(text)).toBeNull();
});

it('keeps the newest copies of each period, and takes one copy for all periods that are due', () => {
  const copies = follow('hourly:3,daily:2', hours('2026-03-01T22:00:00Z', 52));
  expect(timesOf(copies)).toEqual(['2026-03-03T00', '2026-03-03T23', '2026-03-04T00', '2026-03-04T01']);
  expect(copies[2]?.periods).toEqual(['hourly', 'daily']);
});

it('begins weeks on Monday and months on their first day, in UTC', () => {
  const times = hours('2026-03-28T12:00:00Z', 24 * 5);
  expect(timesOf(follow('weekly:9', times))).toEqual(['2026-03-28T12', '2026-03-30T00']);
  expect(timesOf(follow('monthly:9', times))).toEqual(['2026-03-28T12', '2026-04-01T00']);
});

it('takes one copy after a long pause or a jump of the clock, and deletes only one', () => {
  const before = follow('hourly:3', hours('2026-03-01T00:00:00Z', 3));
  const after = follow('hourly:3', ['2099-01-01T00:00:00Z', '2099-01-01T00:30:00Z'], before);
  expect(timesOf(after)).toEqual(['2026-03-01T01', '2026-03-01T02', '2099-01-01T00']);
});

it('goes on after the clock was set back, and deletes in the order in which it has taken the copies', () => {
  const times = ['2099-01-01T00:00:00Z', ...hours('2026-03-01T00:00:00Z', 2)];
  expect(timesOf(follow('hourly:2', times))).toEqual(['2026-03-01T00', '2026-03-01T01']);
});

it('takes no further copy when a correction of the clock crosses midnight twice', () => {
  const times = ['2026-03-02T00:00:05Z', '2026-03-01T23:59:58Z', '2026-03-02T00:00:58Z'];
  expect(follow('hourly:9,daily:9', times)).toHaveLength(1);
});

it('keeps copies without a period, and those of a period that the schedule no longer has', () => {
  const old = follow('hourly:5,daily:5', hours('2026-03-01T22:00:00Z', 4));
  const copies = [{ createdAt: '2020-01-01T00:00:00Z' }, ...old];
  expect(timesOf(expiredCopies(scheduleOf('hourly:1'), copies))).toEqual(['2026-03-01T23']);
  expect(expiredCopies(scheduleOf('none'), copies)).toEqual([]);
});

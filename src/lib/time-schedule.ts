/**
 * Schedules such as `hourly:24,daily:7`: says when the next copy of a volume is due. retention.ts says which
 * copies stay.
 */
import { inScheduleTime } from './day-start.js';

/** How often a schedule can take a copy. day-start.ts says when days begin; weeks begin on Monday. */
export const periods = ['hourly', 'daily', 'weekly', 'monthly'] as const;

export type Period = (typeof periods)[number];

/** How many copies to keep for each period. Empty: no schedule. */
export type Schedule = ReadonlyMap<Period, number>;

/** A snapshot or a backup that a schedule has taken. One copy can count for several periods. */
export interface ScheduledCopy {
  /** RFC 3339. */
  readonly createdAt: string;
  readonly periods?: readonly string[] | undefined;
}

const MAX_KEPT = 1000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** 1 January 1970 was a Thursday. */
const DAYS_SINCE_MONDAY = 3;
/** If the clock is set back by less than this, the previous period does not become due again. */
const CORRECTION_MS = 600_000;

/** Describes the syntax for users. */
export const scheduleSyntax = `PERIOD:NUMBER, separated by commas, e.g. hourly:24,daily:7; periods: ${periods.join(', ')}; numbers: 1 to ${String(MAX_KEPT)}; none: no schedule`;

/** Reads a schedule. Returns null if the text has another form. */
export function parseSchedule(text: string): Schedule | null {
  const schedule = new Map<Period, number>();
  for (const item of ['', 'none'].includes(text.trim()) ? [] : text.split(',')) {
    const [, name, count] = /^([a-z]+):([1-9]\d*)$/.exec(item.trim()) ?? [];
    const period = periods.find((one) => one === name);
    if (period === undefined || schedule.has(period) || Number(count) > MAX_KEPT) return null;
    schedule.set(period, Number(count));
  }
  return schedule;
}

/** Returns the canonical text of a schedule. It is empty if there is no schedule. */
export function formatSchedule(schedule: Schedule): string {
  const given = periods.filter((period) => schedule.has(period));
  return given.map((period) => `${period}:${String(schedule.get(period))}`).join(',');
}

/** Returns the text of a schedule as `formatSchedule` writes it; null if it is invalid. */
export function normalizeSchedule(text: string): string | null {
  const schedule = parseSchedule(text);
  return schedule && formatSchedule(schedule);
}

/** Returns the number of the hour, day, week or month that contains this time. */
export function periodNumber(period: Period, time: Date): number {
  if (period === 'hourly') return Math.floor(time.getTime() / HOUR_MS);
  const shifted = inScheduleTime(time);
  switch (period) {
    case 'daily':
      return Math.floor(shifted.getTime() / DAY_MS);
    case 'weekly':
      return Math.floor((shifted.getTime() / DAY_MS + DAYS_SINCE_MONDAY) / 7);
    case 'monthly':
      return shifted.getUTCFullYear() * 12 + shifted.getUTCMonth();
  }
}

/**
 * Returns the periods that need a copy now: those whose newest copy is from another hour, day, week or month.
 * A copy from the future also counts, so that the schedule continues after the clock was set back.
 * @param copies the oldest first
 */
export function duePeriods(schedule: Schedule, copies: readonly ScheduledCopy[], now: Date): Period[] {
  return periods.filter((period) => {
    if (!schedule.has(period)) return false;
    const newest = copies.findLast((copy) => countsFor(copy, period));
    if (newest === undefined) return true;
    const taken = new Date(newest.createdAt);
    const aheadMs = taken.getTime() - now.getTime();
    return (
      periodNumber(period, taken) !== periodNumber(period, now) && !(aheadMs > 0 && aheadMs < CORRECTION_MS)
    );
  });
}

function countsFor(copy: ScheduledCopy, period: Period): boolean {
  return copy.periods?.includes(period) === true;
}

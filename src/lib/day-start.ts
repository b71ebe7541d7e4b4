/**
 * When the days of all schedules begin: the setting DAY_START. Like the clock and the time zone of a process,
 * it holds for all its code.
 */

export interface DayStart {
  /** After midnight. */
  readonly minutes: number;
  /** A name such as `Europe/Berlin`. */
  readonly timeZone: string;
}

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

let startMs = 0;
/** Null for UTC, which needs no tables in memory. */
let zone: Intl.DateTimeFormat | null = null;

/** Until this is called, days begin at midnight in UTC. */
export function useDayStart({ minutes, timeZone }: DayStart): void {
  startMs = minutes * MINUTE_MS;
  zone = /^(Etc\/)?UTC$/.test(timeZone) ? null : formatOf(timeZone);
}

export function isTimeZone(name: string): boolean {
  try {
    formatOf(name);
    return true;
  } catch {
    return false;
  }
}

/**
 * Shifts a time, so that its date in UTC is the day of the schedules. The result never decreases, so the end
 * of summer time begins no day twice.
 */
export function inScheduleTime(time: Date): Date {
  const ms = time.getTime();
  const localMs = ms + offsetAt(ms);
  const isRepeatedHour = offsetAt(ms - HOUR_MS) > offsetAt(ms);
  const endOfHourMs = (Math.floor(localMs / HOUR_MS) + 1) * HOUR_MS - 1;
  return new Date((isRepeatedHour ? endOfHourMs : localMs) - startMs);
}

function formatOf(timeZone: string): Intl.DateTimeFormat {
  return new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' });
}

/** Returns the milliseconds by which local time is ahead of UTC. */
function offsetAt(ms: number): number {
  if (zone === null || Number.isNaN(ms)) return 0;
  const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(zone.format(ms)) ?? [];
  return (sign === '-' ? -1 : 1) * (Number(hours) * HOUR_MS + Number(minutes) * MINUTE_MS);
}

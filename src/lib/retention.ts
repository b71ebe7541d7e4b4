/**
 * Decides which snapshots and backups stay, and says why. The code that deletes and the commands that list
 * both use it. Pure functions.
 *
 * INVARIANTS
 * - A copy expires only if no rule has a reason to keep it.
 * - Copies expire by their number, never by their age. So even after a wrong clock or a long downtime, at
 *   most one copy expires for each new one.
 * - Each list has the oldest copy first. That order decides which copy is newer, not the timestamps.
 */
import type { Schedule, ScheduledCopy } from './time-schedule.js';

/** Returns its reasons to keep a copy. They are for users: code may only count them. */
export type Rule<Copy> = (copy: Copy) => readonly string[];

/** The reasons to keep each copy. One without any has expired. */
export type Retention<Copy> = ReadonlyMap<Copy, readonly string[]>;

/** The reason for a copy that a user or a rollback has made. */
export const NEVER_EXPIRES = 'never expires';
/** The reason for the copies that sharp-drops.ts finds. */
export const AROUND_DROP = 'around a drop in size';

export function applyRules<Copy>(copies: readonly Copy[], rules: readonly Rule<Copy>[]): Retention<Copy> {
  const retention = new Map<Copy, readonly string[]>();
  for (const copy of copies) {
    const reasons = rules.flatMap((rule) => rule(copy));
    retention.set(copy, reasons);
  }
  return retention;
}

export function expiredOf<Copy>(retention: Retention<Copy>): Copy[] {
  return [...retention].filter(([, reasons]) => reasons.length === 0).map(([copy]) => copy);
}

export function keepIf<Copy>(reason: string, applies: (copy: Copy) => boolean): Rule<Copy> {
  return (copy) => (applies(copy) ? [reason] : []);
}

/** Keeps the newest `count` of the copies, with a reason such as "daily 3 of 7". The newest is number 1. */
export function keepNewest<Copy>(label: string, count: number, copies: readonly Copy[]): Rule<Copy> {
  const newestFirst = copies.toReversed();
  return (copy) => {
    const rank = newestFirst.indexOf(copy) + 1;
    return rank <= count ? [`${label} ${String(rank)} of ${String(count)}`] : [];
  };
}

/**
 * Keeps the newest copies of each period. A period that is not in the schedule keeps all its copies, so that
 * a user who omits a period by mistake loses nothing.
 */
export function keepBySchedule<Copy extends ScheduledCopy>(
  schedule: Schedule,
  copies: readonly Copy[],
): Rule<Copy> {
  const ruleByPeriod = new Map<string, Rule<Copy>>();
  for (const [period, count] of schedule) {
    const ofPeriod = copies.filter(({ periods = [] }) => periods.includes(period));
    ruleByPeriod.set(period, keepNewest(period, count, ofPeriod));
  }
  return (copy) => {
    const { periods = [] } = copy;
    if (periods.length === 0) return [NEVER_EXPIRES];
    return periods.flatMap(
      (period) => ruleByPeriod.get(period)?.(copy) ?? `${period} is not in the schedule`,
    );
  };
}

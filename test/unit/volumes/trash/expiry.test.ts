import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Expiry } from '../../../../src/volumes/trash/expiry.js';

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance', 'Date'] });
});

afterEach(() => {
  vi.useRealTimers();
});

/** Counts the hours until a volume's time is over. `meanwhile` runs after the first check. */
function hoursKept(ageMs: number, meanwhile: () => void = () => undefined): number {
  const expiry = new Expiry(3 * DAY);
  const deletedAtMs = Date.now() - ageMs;
  let hours = 0;
  for (; !expiry.isOver('v1', deletedAtMs); hours++) {
    if (hours === 0) meanwhile();
    vi.advanceTimersByTime(HOUR);
  }
  return hours;
}

it.each([
  ['has just been deleted', 0, 72],
  ['was deleted before the plugin started', 2 * DAY, 24],
  ['has expired while the plugin did not run', 4 * DAY, 1],
  ['seems to be years old, because the clock is wrong', 3000 * DAY, 72],
  ['seems to be deleted in the future', -3000 * DAY, 72],
])('a volume that %s', (_what, ageMs, hours) => {
  expect(hoursKept(ageMs)).toBe(hours);
});

it('a clock that jumps ahead shortens nothing', () => {
  expect(hoursKept(DAY, () => vi.setSystemTime(Date.now() + 10 * DAY))).toBe(48);
});

it('a clock that is corrected soon after the boot shortens nothing', () => {
  expect(hoursKept(11 * DAY, () => vi.setSystemTime(Date.now() - 10 * DAY))).toBe(48);
});

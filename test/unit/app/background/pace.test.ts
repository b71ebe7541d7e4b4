import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { untilDue } from '../../../../src/app/background/pace.js';
import { msToBeat } from '../../../../src/lib/sleep.js';

const INTERVALS = { fastMs: 2000, slowMs: 10_000 };
let nowMs: number;

/** Moves the clock instead of waiting. */
function skipToBeat(ms: number): Promise<void> {
  nowMs += msToBeat(ms);
  return Promise.resolve();
}

beforeEach(() => {
  nowMs = 500;
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
});

afterEach(() => {
  vi.restoreAllMocks();
});

/** Returns the seconds at which a task runs for the first four times. */
async function runsOf(isIdle: () => boolean): Promise<number[]> {
  const seconds: number[] = [];
  while (seconds.length < 4) {
    await untilDue(INTERVALS, isIdle, new AbortController().signal, skipToBeat);
    seconds.push(Math.round(nowMs / 1000));
  }
  return seconds;
}

it('a busy host has the fast interval, and an idle one the slow interval', async () => {
  expect(await runsOf(() => false)).toEqual([2, 4, 6, 8]);
  expect(await runsOf(() => true)).toEqual([10, 20, 30, 40]);
});

it('a change ends the slow interval at the next fast beat', async () => {
  expect(await runsOf(() => nowMs < 13_000)).toEqual([10, 14, 16, 18]);
});

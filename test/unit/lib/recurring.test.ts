import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { type RecurringTask, runRecurring, untilDue } from '../../../src/lib/recurring.js';
import { msToNextTick } from '../../../src/lib/sleep.js';
import type { Log } from '../../../src/log.js';
import { eventually } from '../../support/eventually.js';
import { stub } from '../../support/stub.js';

const INTERVALS = { fastMs: 2000, slowMs: 10_000 };
let nowMs: number;

/** Moves the clock instead of waiting. */
function skipToNextTick(ms: number): Promise<void> {
  nowMs += msToNextTick(ms);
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
    await untilDue(INTERVALS, isIdle, new AbortController().signal, skipToNextTick);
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

function start(task: Omit<RecurringTask, 'what' | 'every'>) {
  vi.restoreAllMocks();
  const life = new AbortController();
  const warn = vi.fn();
  const ctx = { log: stub<Log>({ warn }), signal: life.signal };
  return { life, warn, ended: runRecurring(ctx, { what: 'count', every: 5, ...task }) };
}

it('repeats a task after an error, until it is done', async () => {
  const run = vi.fn(() => Promise.reject(new Error('no answer')));
  const { ended, warn } = start({ run, isDone: () => run.mock.calls.length === 3 });
  expect(run).toHaveBeenCalledTimes(1);
  await ended;
  expect(run).toHaveBeenCalledTimes(3);
  expect(warn).toHaveBeenCalledWith(expect.anything(), 'cannot count: retrying');
});

it('begins no run after the signal has aborted', async () => {
  const run = vi.fn();
  const { ended, life } = start({ run, waitsFirst: true });
  life.abort();
  await ended;
  expect(run).not.toHaveBeenCalled();
});

it('waits for a run that hangs, unless the task overlaps', async () => {
  const hang = () => new Promise<void>(() => undefined);
  const [serial, overlapping] = [vi.fn(hang), vi.fn(hang)];
  const tasks = [start({ run: serial }), start({ run: overlapping, overlaps: true })];
  await eventually(() => {
    expect(overlapping.mock.calls.length).toBeGreaterThan(2);
  });
  expect(serial).toHaveBeenCalledTimes(1);
  for (const { life } of tasks) life.abort();
});

/** The rules that all schedules share, with a service that exists only here. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { type Outcome, type Schedule, ScheduleQueue } from '../../../src/operations/schedules.js';
import type { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

/** Subject -> its settings, while it is due. */
let due: Map<string, string>;
let act: (subject: string) => Promise<Outcome>;
/** Each run as `SUBJECT HH:MM`. */
let runs: string[];

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date', 'performance', 'setTimeout', 'clearTimeout'], now: 0 });
  due = new Map([['a', '']]);
  act = () => Promise.resolve('done');
  runs = [];
});

afterEach(() => {
  vi.useRealTimers();
});

function start(limits: Pick<Schedule, 'maxPauseMs' | 'slotMs'> = {}): ScheduleQueue {
  const deps = { node: 'one', duplicate: { host: null }, records: stub<VolumeRecords>({ current: true }) };
  return new ScheduleQueue(ctx, stub(deps), {
    what: 'trim',
    ...limits,
    subjects: () => due.keys(),
    dueRun(subject) {
      const settings = due.get(subject);
      const run = () => {
        runs.push(`${subject} ${new Date().toISOString().slice(11, 16)}`);
        return act(subject);
      };
      return settings === undefined ? null : { period: 'daily', settings, run };
    },
  });
}

async function checkEachMinute(queue: ScheduleQueue, minutes: number): Promise<void> {
  for (let minute = 0; minute < minutes; minute += 1) {
    await queue.check();
    vi.advanceTimersByTime(60_000);
  }
}

const times = () => runs.map((run) => run.slice(2)).join(' ');

it('runs once in each period, and again with new settings', async () => {
  const queue = start();
  await checkEachMinute(queue, 25 * 60);
  due.set('a', 'changed');
  await checkEachMinute(queue, 5);
  expect(times()).toBe('00:00 00:00 01:00');
});

it.each<[string, typeof act]>([
  ['says so', () => Promise.resolve('failed')],
  ['throws', () => Promise.reject(new Error('no answer'))],
])('retries a run that has failed and %s, at the latest in the next period', async (_, failing) => {
  act = failing;
  await checkEachMinute(start(), 29 * 60);
  expect(times()).toBe('00:00 00:15 00:45 01:45 03:45 07:45 11:45 15:45 19:45 23:45 00:00 04:00');
});

it('lets the pauses grow to the limit of the schedule', async () => {
  act = () => Promise.resolve('failed');
  await checkEachMinute(start({ maxPauseMs: 86_400_000 }), 47 * 60);
  expect(times()).toBe('00:00 00:15 00:45 01:45 03:45 07:45 15:45 00:00');
});

it('forgets the failures when the settings change', async () => {
  act = () => Promise.resolve('failed');
  const queue = start();
  await checkEachMinute(queue, 20);
  due.set('a', 'mended');
  await checkEachMinute(queue, 20);
  expect(times()).toBe('00:00 00:15 00:20 00:35');
});

it('repeats a postponed run at the next check', async () => {
  act = () => Promise.resolve('postponed');
  await checkEachMinute(start(), 3);
  expect(times()).toBe('00:00 00:01 00:02');
});

it('skips a subject that is no longer due when those before it have ended', async () => {
  due.set('b', '').set('c', '');
  act = async () => {
    await Promise.resolve();
    due.delete('b');
    return 'done';
  };
  await start().check();
  expect(runs).toEqual(['a 00:00', 'c 00:00']);
});

it('lets the next subject pass a slow run, and counts its failure although it was not due meanwhile', async () => {
  const slow = Promise.withResolvers<Outcome>();
  due.set('b', '');
  act = (subject) => (subject === 'a' ? slow.promise : Promise.resolve('done'));
  const queue = start({ slotMs: 120_000 });
  const first = queue.check();
  due.delete('a');
  await checkEachMinute(queue, 3);
  due.set('a', '');
  slow.resolve('failed');
  await first;
  await checkEachMinute(queue, 16);
  expect(runs).toEqual(['a 00:00', 'b 00:02', 'a 00:18']);
});

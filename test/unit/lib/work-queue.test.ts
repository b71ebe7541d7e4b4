import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { type NextRun, WorkQueue, type WorkQueueOptions } from '../../../src/lib/work-queue.js';
import type { Log } from '../../../src/log.js';
import { stub } from '../../support/stub.js';

let life: AbortController;
/** Each run as `KEY@MILLISECONDS`. */
let runs: string[];
let warnings: string[];

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance', 'setTimeout', 'clearTimeout'] });
  life = new AbortController();
  runs = [];
  warnings = [];
});

afterEach(() => {
  vi.useRealTimers();
});

function start(run: WorkQueueOptions['run'], options: Partial<WorkQueueOptions> = {}): WorkQueue {
  const warn = (fields: unknown, text?: string) => {
    warnings.push(`${String(text)} (${(fields as { err: Error }).err.message})`);
  };
  const ctx = { log: stub<Log>({ warn }), signal: life.signal, requestId: 'test' };
  const startMs = performance.now();
  return new WorkQueue(ctx, {
    what: 'work',
    backoff: { minMs: 100, maxMs: 400 },
    ...options,
    run(key) {
      runs.push(`${key}@${String(performance.now() - startMs)}`);
      return run(key);
    },
  });
}

const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms);
const succeed = () => Promise.resolve(null);
const fail = () => Promise.reject(new Error('no answer'));

function taking(ms: number, next: NextRun = null): () => Promise<NextRun> {
  return () => new Promise((resolve) => setTimeout(resolve, ms, next));
}

it('runs different keys side by side, and has no timer afterwards', async () => {
  const queue = start(taking(10), { slotMs: 1000 });
  queue.add('a');
  queue.add('b');
  expect([...queue.running]).toEqual(['a', 'b']);
  await pass(10);
  expect(runs).toEqual(['a@0', 'b@0']);
  expect(queue.has('a')).toBe(false);
  expect(vi.getTimerCount()).toBe(0);
});

it('runs a key once more after a run during which it was added, however often', async () => {
  const queue = start(taking(10));
  for (let count = 0; count < 3; count += 1) queue.add('a');
  await pass(100);
  expect(runs).toEqual(['a@0', 'a@10']);
});

it('keeps the earliest of several times', async () => {
  const queue = start(succeed);
  for (const ms of [50, 20, 30]) queue.addAfter('a', ms);
  expect(queue.has('a')).toBe(true);
  await pass(100);
  expect(runs).toEqual(['a@20']);
});

it('does not take a delay of months for none', async () => {
  start(succeed).addAfter('a', 2 ** 33);
  await pass(86_400_000);
  expect(runs).toEqual([]);
});

it('serves a burst with one run, and what comes during that run with another one', async () => {
  const queue = start(taking(10), { debounceMs: 20 });
  for (const ms of [15, 10, 100]) {
    queue.add('a');
    await pass(ms);
  }
  expect(runs).toEqual(['a@20', 'a@45']);
});

it('repeats a key after the time that its run returns, or earlier if it is added', async () => {
  const queue = start(taking(10, 100));
  queue.add('a');
  await pass(150);
  queue.add('a');
  await pass(120);
  expect(runs).toEqual(['a@0', 'a@110', 'a@150', 'a@260']);
});

it('runs only so many keys at once, in their order', async () => {
  const queue = start(taking(10), { concurrency: 2 });
  for (const key of ['a', 'b', 'a', 'c', 'd']) queue.add(key);
  await pass(100);
  expect(runs).toEqual(['a@0', 'b@0', 'a@10', 'c@10', 'd@20']);
});

it('lets a key wait only for those in its lane', async () => {
  const queue = start(taking(10), { concurrency: 1, laneOf: (key) => key[0] });
  for (const key of ['a1', 'a2', 'b1', 'b2', 'a3']) queue.add(key);
  await pass(100);
  expect(runs).toEqual(['a1@0', 'b1@0', 'a2@10', 'b2@10', 'a3@20']);
});

it('gives the slot of a slow run to the next key, but never to the same one', async () => {
  const queue = start(taking(100), { concurrency: 1, slotMs: 30 });
  for (const key of ['a', 'a', 'b', 'c']) queue.add(key);
  await pass(300);
  expect(runs).toEqual(['a@0', 'b@30', 'c@60', 'a@100']);
});

it('retries with growing pauses, logs each new error once, and starts anew after a success', async () => {
  const errors = ['down', 'down', 'full', 'full', null, 'full', null];
  const queue = start(() => {
    const error = errors.shift();
    if (error) throw new Error(error);
    return succeed();
  });
  queue.add('a');
  await pass(350);
  expect(queue.retriesOf('a')).toEqual({ count: 3, error: 'full' });
  await pass(1650);
  expect(queue.retriesOf('a')).toBeUndefined();
  queue.add('a');
  await pass(1000);
  expect(runs).toEqual(['a@0', 'a@100', 'a@300', 'a@700', 'a@1100', 'a@2000', 'a@2100']);
  expect(warnings).toEqual(['down', 'full', 'full'].map((error) => `cannot work: retrying (${error})`));
});

it('retries without a warning if the run asks for that', async () => {
  start(() => Promise.resolve('retry')).add('a');
  await pass(300);
  expect(runs).toEqual(['a@0', 'a@100', 'a@300']);
  expect(warnings).toEqual([]);
});

it('lets a key wait for its retry if it has failed together with another one', async () => {
  const queue = start(taking(10), { concurrency: 1 });
  queue.add('a');
  queue.add('b');
  queue.retryLater('b');
  await pass(200);
  expect(runs).toEqual(['a@0', 'b@100']);
});

it('leaves the retry to an owner that polls', async () => {
  const queue = start(fail, { isPolled: true });
  for (let poll = 0; poll < 6; poll += 1) {
    if (!queue.has('a')) queue.add('a');
    await pass(70);
    expect(vi.getTimerCount()).toBe(0);
  }
  expect(runs).toEqual(['a@0', 'a@140', 'a@350']);
});

it('forgets a key that is removed, and the result of its run', async () => {
  const queue = start(taking(10, 'retry'), { concurrency: 1 });
  for (const key of ['running', 'ready', 'kept']) queue.add(key);
  queue.addAfter('delayed', 5);
  queue.keepOnly((key) => key === 'kept');
  expect(queue.has('running')).toBe(true);
  await pass(115);
  expect(runs).toEqual(['running@0', 'kept@10']);
  expect(queue.retriesOf('running')).toBeUndefined();
});

it('does not overlap the runs of a key that is removed and added again', async () => {
  const queue = start(taking(10));
  queue.add('a');
  queue.remove('a');
  queue.add('a');
  await pass(100);
  expect(runs).toEqual(['a@0', 'a@10']);
});

it('tells when a key is idle, without waiting for other keys or for its retry', async () => {
  const queue = start(taking(10, 'retry'), { concurrency: 1 });
  const idle: string[] = [];
  for (const key of ['a', 'b', 'c']) queue.add(key);
  for (const key of ['a', 'b', 'c', 'unknown']) void queue.untilIdle(key).then(() => idle.push(key));
  await pass(20);
  expect(idle).toEqual(['unknown', 'a', 'b']);
});

it('begins nothing and logs nothing after the signal has aborted', async () => {
  const queue = start(() => taking(10)().then(fail), { concurrency: 1 });
  queue.add('a');
  queue.add('b');
  queue.addAfter('c', 5000);
  const idle = queue.untilIdle('b');
  life.abort();
  queue.add('d');
  await pass(10);
  await idle;
  expect(runs).toEqual(['a@0']);
  expect(warnings).toEqual([]);
  expect(vi.getTimerCount()).toBe(0);
});

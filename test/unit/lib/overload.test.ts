import { afterEach, expect, it } from 'vitest';
import {
  isBusy,
  isOverloaded,
  limitTime,
  noteHold,
  setTimeLimit,
  urgently,
  watchOverload,
  yieldToHolds,
  yieldToUrgentCalls,
} from '../../../src/lib/overload.js';
import { sleep } from '../../../src/lib/sleep.js';

let stop = () => Promise.resolve();
afterEach(() => stop());

/** Keeps this process waiting for most of the time, as a quota does. */
async function overload(): Promise<void> {
  const ending = new AbortController();
  const watching = watchOverload(ending.signal);
  const blocker = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300), 1);
  stop = () => {
    clearInterval(blocker);
    ending.abort();
    return watching;
  };
  while (!isOverloaded()) await sleep(1);
}

it('in an overloaded process, a time limit expires later, and background work waits for mounts', async () => {
  await overload();
  const order: string[] = [];
  const limit = new Promise<void>((resolve) => setTimeLimit(resolve, 1000)).then(() => order.push('limit'));
  const mount = urgently(() => sleep(1500)).then(() => order.push('mount'));
  const report = yieldToUrgentCalls(new AbortController().signal).then(() => order.push('report'));
  await Promise.all([limit, mount]);
  await stop();
  await report;
  expect(order).toEqual(['mount', 'limit', 'report']);
});

it('a process that computes most of the time is busy, also if it keeps up', async () => {
  const ending = new AbortController();
  const watching = watchOverload(ending.signal);
  stop = () => {
    ending.abort();
    return watching;
  };
  expect(isBusy()).toBe(false);
  while (!isBusy()) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    await sleep(1);
  }
  const order: string[] = [];
  const mount = urgently(() => sleep(1)).then(() => order.push('mount'));
  const report = yieldToUrgentCalls(new AbortController().signal).then(() => order.push('report'));
  await yieldToUrgentCalls(new AbortController().signal, performance.now() - 120_000);
  order.push('loop that has waited for long');
  await mount;
  await stop();
  expect(isBusy()).toBe(false);
  await report;
  expect(order).toEqual(['loop that has waited for long', 'mount', 'report']);
});

it('a limit of time follows the signal of its caller, until it is disposed', async () => {
  const caller = new AbortController();
  using expiring = limitTime(caller.signal, 1);
  using following = limitTime(caller.signal, 60_000);
  const disposed = limitTime(caller.signal, 1);
  disposed[Symbol.dispose]();
  await expect.poll(() => expiring.signal.reason).toMatchObject({ name: 'TimeoutError' });
  caller.abort('canceled');
  using late = limitTime(caller.signal, 60_000);
  expect([following, late, disposed].map(({ signal }) => signal.reason)).toEqual([
    'canceled',
    'canceled',
    undefined,
  ]);
});

it('other work waits for the hold of an update only in a process that is late', async () => {
  const hold = new AbortController();
  const { signal } = new AbortController();
  noteHold(hold.signal);
  expect(yieldToHolds(signal)).toBeUndefined();

  await overload();
  const order: string[] = [];
  const work = Promise.resolve(yieldToHolds(signal)).then(() => order.push('work'));
  await sleep(1);
  order.push('hold');
  hold.abort();
  await work;
  expect(order).toEqual(['hold', 'work']);
  expect(yieldToHolds(signal)).toBeUndefined();
});

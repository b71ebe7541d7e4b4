import { afterEach, expect, it } from 'vitest';
import {
  isOverloaded,
  setTimeLimit,
  urgently,
  watchOverload,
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

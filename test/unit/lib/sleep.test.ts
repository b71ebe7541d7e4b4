import { expect, it, onTestFinished, vi } from 'vitest';
import { msToNextTick, unlessAborted } from '../../../src/lib/sleep.js';

it('does not wait for a promise after the signal has aborted, and ignores a later failure of the promise', async () => {
  const unhandled: unknown[] = [];
  const note = (reason: unknown) => unhandled.push(reason);
  process.on('unhandledRejection', note);
  const work = Promise.withResolvers<never>();
  await expect(unlessAborted(work.promise, AbortSignal.abort('stopped'))).rejects.toBe('stopped');
  work.reject(new Error('the device is gone'));
  await new Promise((resolve) => setTimeout(resolve, 20));
  process.off('unhandledRejection', note);
  expect(unhandled).toEqual([]);
});

it.each([
  [4300, 700],
  [5000, 1000],
  // The timer of the last beat has ended too early.
  [4999, 1001],
])('at %i ms, the next beat of a second comes after %i ms', (now, expected) => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(now);
  onTestFinished(() => {
    clock.mockRestore();
  });
  expect(msToNextTick(1000)).toBe(expected);
});

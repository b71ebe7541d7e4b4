import { expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../src/errors.js';
import type { RunningOperation } from '../../../src/operations/operation.js';
import { Attempts } from '../../../src/operations/retries.js';
import { stub } from '../../support/stub.js';

const failure = new AppError('unavailable', 'a bad sector');
const operation = stub<RunningOperation<unknown>>({});

it('counts `forMs` from the first failure after the furthest attempt', async () => {
  const clock = vi.spyOn(performance, 'now');
  onTestFinished(() => {
    clock.mockRestore();
  });
  const attempts = new Attempts('copying', { forMs: 30 });
  const givesUpAt = async (ms: number, doneBytes: number) => {
    clock.mockReturnValue(ms);
    attempts.noteProgress(doneBytes);
    return (await attempts.judge(failure, operation)).isFinal;
  };
  expect(await givesUpAt(10, 5)).toBe(false);
  expect(await givesUpAt(30, 5)).toBe(false);
  expect(await givesUpAt(50, 6)).toBe(false);
  expect(await givesUpAt(80, 2)).toBe(true);
});

it('retries beyond `forMs` while it is not safe to give up', async () => {
  const attempts = new Attempts('switching', { forMs: 0, mayGiveUp: () => false });
  expect(await attempts.judge(failure, operation)).toMatchObject({ isFinal: false });
});

it('pauses as the step declares', async () => {
  const attempts = new Attempts('copying', { backoff: { minMs: 200, factor: 5, maxMs: 10_000 } });
  attempts.begin('move', 2);
  expect(await attempts.judge(failure, operation)).toMatchObject({ pauseMs: 1000 });
});

import { expect, it } from 'vitest';
import { backoffMs, createBackoff } from '../../../src/lib/retry.js';

const waits = (luck: number, count: number) => {
  const backoff = createBackoff({ minMs: 100, maxMs: 1000, random: () => luck });
  return Array.from({ length: count }, () => backoff.nextMs());
};

it('doubles the wait up to the maximum, and half of each wait is random', () => {
  expect(waits(1, 6)).toEqual([100, 200, 400, 800, 1000, 1000]);
  expect(waits(0, 6)).toEqual([50, 100, 200, 400, 500, 500]);
  expect(waits(0.5, 2)).toEqual([75, 150]);
});

it('starts with the shortest wait again after a success', () => {
  const backoff = createBackoff({ minMs: 100, maxMs: 1000, random: () => 1 });
  for (let round = 0; round < 5; round += 1) backoff.nextMs();
  backoff.reset();
  expect(backoff.nextMs()).toBe(100);
  expect(backoff.nextMs()).toBe(200);
});

it('spreads the retries of many hosts', () => {
  const first = Array.from({ length: 20 }, () => createBackoff({ minMs: 100, maxMs: 1000 }).nextMs());
  expect(new Set(first).size).toBeGreaterThan(10);
  for (const waitMs of first) expect(waitMs >= 50 && waitMs <= 100).toBe(true);
});

it('grows by the given factor, and stays at the maximum after any number of attempts', () => {
  const backoff = { minMs: 100, maxMs: 1000, factor: 1.5 };
  expect([1, 2, 3, 5000].map((attempts) => backoffMs(backoff, attempts))).toEqual([100, 150, 225, 1000]);
});

/**
 * `make test` runs a sample of each large table and of each random search, and at least one test for each
 * promise. The parts `exhaustive` (unit, contract and integration tests) and `further` (quick/) of the
 * campaign set EXHAUSTIVE=1, and run all cases of each test file that imports this one.
 */
import { test } from 'vitest';

export const isExhaustive = process.env['EXHAUSTIVE'] === '1';

/** Returns how many of so many random runs to make. */
export function runsOf(all: number): number {
  return isExhaustive ? all : Math.ceil(all / 8);
}

/** True if the case with this number, counted from 0, is to run. The sample has every fourth one. */
export function isInSample(index: number): boolean {
  return isExhaustive || index % 4 === 0;
}

/** Returns the cases of a table that are to run. */
export function sampleOf<Case>(cases: readonly Case[]): Case[] {
  return cases.filter((_case, index) => isInSample(index));
}

/**
 * Declares a test that only the campaign runs: a slow variant of a test that `make test` runs. It stays in
 * that file to share its set-up.
 */
export function furtherTest(title: string, work: () => Promise<void>, timeoutMs?: number): void {
  if (isExhaustive) test(title, work, timeoutMs);
}

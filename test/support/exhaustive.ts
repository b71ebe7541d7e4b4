/**
 * `make test` runs a sample of each large table and of each random search, and one end-to-end test for each
 * promise. The parts `exhaustive` and `further` of the campaign set EXHAUSTIVE=1, and run all cases.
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

/** Declares a test that only the campaign runs. It stays in a file of `make test` to share its set-up. */
export function furtherTest(title: string, work: () => Promise<void>): void {
  if (isExhaustive) test(title, work);
}

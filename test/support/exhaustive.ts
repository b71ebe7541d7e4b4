/**
 * `make test` runs a sample of each large table and of each random search. The part `exhaustive` of the
 * campaign sets EXHAUSTIVE=1, and runs all of them.
 */
export const isExhaustive = process.env['EXHAUSTIVE'] === '1';

/** Returns how many of so many random runs to make. */
export function runsOf(all: number): number {
  return isExhaustive ? all : Math.ceil(all / 8);
}

/** True if the case with this number, counted from 0, is to run. The sample has every fourth one. */
export function isInSample(index: number): boolean {
  return isExhaustive || index % 4 === 0;
}

/**
 * The files in build/mutation/ through which test/mutate.ts and its test processes exchange work and results.
 */
import { appendFileSync, existsSync, readFileSync } from 'node:fs';

export const DIRECTORY = 'build/mutation';
/** Has one `Baseline` on each line. */
export const BASELINES = `${DIRECTORY}/baselines`;
/** Has the `Round`. Without this file, the tests run unchanged and write their baselines. */
export const ROUND = `${DIRECTORY}/round.json`;
/** Has one file for each mutant, with one `Trial` on each line. */
export const TRIALS = `${DIRECTORY}/trials`;

/** How a test has run without a mutant. */
export interface Baseline {
  readonly test: string;
  readonly file: string;
  readonly title: string;
  readonly hasPassed: boolean;
  readonly durationMs: number;
  /** The mutants that would have changed a value or skipped a call. No other mutant can fail this test. */
  readonly mutants: readonly string[];
}

export interface Round {
  /** How many mutants are active at once. A group that fails its test is tried again in halves. */
  readonly groupSize: number;
  /** By test ID. */
  readonly tests: Record<string, TestPlan>;
}

export interface TestPlan {
  readonly timeoutMs: number;
  /**
   * The mutants to try, by their kind. Two kinds never share a group, because a dropped call would hide that
   * its guard is dropped too.
   */
  readonly mutants: Record<string, string[]>;
}

export interface Trial {
  readonly test: string;
  /** `void`: the test has failed, but it then also failed without the mutant. */
  readonly outcome: 'started' | 'passed' | 'failed' | 'timeout' | 'void';
  /** For a test that has passed: all mutants that were active. */
  readonly group?: readonly string[];
}

export function append(file: string, entry: Baseline | Trial): void {
  appendFileSync(file, `${JSON.stringify(entry)}\n`);
}

function readLines(file: string): unknown[] {
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, 'utf8').split('\n').slice(0, -1);
  return lines.map((line): unknown => JSON.parse(line));
}

export const readBaselines = () => readLines(BASELINES) as Baseline[];
export const readTrials = (mutant: string) => readLines(`${TRIALS}/${mutant}`) as Trial[];

export function isKilled(mutant: string): boolean {
  return readTrials(mutant).some(({ outcome }) => outcome === 'failed' || outcome === 'timeout');
}

/** Collects the figures of one bench, and compares them with their goals and limits (figures.ts). */
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { type Figure, figures } from './figures.js';

interface Expected {
  readonly unit: string;
  readonly goal: number;
  /** How the goal is calculated, with figures of the same run. */
  readonly yardstick: string;
  /**
   * How many items were measured or checked. If there were none, the value means nothing, and the verdict is
   * EMPTY.
   */
  readonly of?: number;
}

interface Measured extends Expected {
  readonly name: string;
  readonly value: number;
  readonly isMoreBetter: boolean;
}

export interface Row extends Measured {
  readonly cause: string | undefined;
  readonly limit: number;
  /** See `measureSlowness`. It is 1 for a figure without `isWork`. */
  readonly slowness: number;
  readonly verdict: 'ok' | 'goal missed' | 'LIMIT BROKEN' | 'EMPTY';
}

/** BENCH=short measures everything, but so few times that the figures mean nothing. */
export const isShort = process.env['BENCH'] === 'short';
/** Whether this run measures the figures with `isLong`. If not, summary.ts says so. */
export const hasLongFigures = isShort || process.env['BENCH'] === 'long';
/** For yardsticks that take long. */
export const unlessShort = <T>(measure: () => Promise<T>): Promise<T | null> =>
  isShort ? Promise.resolve(null) : measure();
export const sized = (many: number, few: number): number => (isShort ? few : many);
/** The number of rounds of a measurement that takes long. */
export const SLOW_ROUNDS = process.env['BENCH'] === 'long' ? 3 : 1;
/**
 * How much data a copy, a move and a backup get. Their figures are rates, so that these sizes share a goal.
 */
export const BULK_MIB = process.env['BENCH'] === 'long' ? 2048 : sized(512, 8);

/** Gets a file for each bench. */
export const FOLDER = isShort ? 'build/bench-short' : 'build/bench';

const measured: (Measured & Pick<Row, 'slowness'>)[] = [];

/** Measures the machine beside each figure that depends on it, because its speed changes within minutes. */
function add(figure: Measured): void {
  const isWork = Object.values<Record<string, Figure>>(figures).some((known) => known[figure.name]?.isWork);
  measured.push({ ...figure, slowness: isWork && !isShort ? measureSlowness() : 1 });
}

/** Adds a figure that should not be above its goal. */
export function atMost(name: string, value: number, expected: Expected): void {
  add({ name, value, ...expected, isMoreBetter: false });
}

/** Adds a figure that should not be below its goal. */
export function atLeast(name: string, value: number, expected: Expected): void {
  add({ name, value, ...expected, isMoreBetter: true });
}

/** How long Node takes to start and end on the machine on which the limits were chosen. */
const REFERENCE_NODE_MS = 30;

/** How many times slower this machine is just now. A faster one counts as 1. */
function measureSlowness(): number {
  const times = Array.from({ length: 9 }, () => {
    const start = performance.now();
    execFileSync(process.execPath, ['--eval', '0'], { env: {} });
    return performance.now() - start;
  });
  return Math.max(1, median(times) / REFERENCE_NODE_MS);
}

export function judge(figure: Measured, { cause, slack = 1, isWork }: Figure = {}, slowness = 1): Row {
  const { goal, isMoreBetter, value } = figure;
  const factor = isWork ? slack * slowness : slack;
  const limit = isMoreBetter ? goal / factor : goal * factor;
  const reaches = (bound: number) => (isMoreBetter ? value >= bound : value <= bound);
  const verdict = reaches(goal) ? 'ok' : reaches(limit) ? 'goal missed' : 'LIMIT BROKEN';
  const machine = `this machine is ${slowness.toFixed(1)} times slower than the one of the goal`;
  return {
    ...figure,
    cause: cause ?? (isWork && verdict === 'goal missed' && reaches(goal * slowness) ? machine : undefined),
    limit,
    slowness,
    verdict: isEmpty(figure) ? 'EMPTY' : verdict,
  };
}

/** Any value would reach a minimum of 0. */
function isEmpty({ goal, isMoreBetter, of, value }: Measured): boolean {
  return !Number.isFinite(value) || !Number.isFinite(goal) || of === 0 || (isMoreBetter && goal === 0);
}

export function save(file: string, content: string): void {
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(`${FOLDER}/${file}`, content);
}

/**
 * Saves the figures of this bench for summary.ts.
 * @throws if a figure is missing, unknown or empty, or breaks its limit. The short form has no limits.
 */
export function report(bench: keyof typeof figures): void {
  const known: Record<string, Figure> = figures[bench];
  const rows = measured.map((figure) => judge(figure, known[figure.name], figure.slowness));
  save(`${bench}.json`, `${JSON.stringify(rows, null, 2)}\n`);
  const wanted = Object.keys(known).filter((name) => hasLongFigures || !known[name]?.isLong);
  const names = rows.map(({ name }) => name);
  const failed = rows.filter(
    ({ verdict }) => verdict === 'EMPTY' || (verdict === 'LIMIT BROKEN' && !isShort),
  );
  const wrong = [
    ...wanted.filter((name) => !names.includes(name)).map((name) => `missing: ${name}`),
    ...names.filter((name) => !wanted.includes(name)).map((name) => `unknown: ${name}`),
    ...failed.map(({ name, verdict }) => `${verdict}: ${name}`),
  ];
  if (wrong.length > 0) throw new Error(`the bench ${bench} has failed:\n${wrong.join('\n')}`);
}

export function median(values: readonly number[]): number {
  return values.toSorted((one, other) => one - other)[Math.floor(values.length / 2)] ?? NaN;
}

/**
 * Returns the value of a yardstick to compare `median(ours)` with. The speed of a machine changes within
 * seconds, so each of our rounds is compared only with the same round of the yardstick.
 */
export function pairedMedian(ours: readonly number[], theirs: readonly number[]): number {
  return median(ours) * median(theirs.map((value, round) => value / (ours[round] ?? NaN)));
}

export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((one, other) => one - other)[Math.ceil(values.length * share) - 1] ?? NaN;
}

export async function timedMs(operation: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await operation();
  return performance.now() - start;
}

/**
 * Runs in each test process: repeats a test with each group of its mutants, without loading any module again.
 */
import { existsSync, readFileSync } from 'node:fs';
import { relative } from 'node:path';
import { type RunnerTask, type RunnerTestCase, TestRunner } from 'vitest';
import { append, BASELINES, isKilled, ROUND, type Round, type Trial, TRIALS } from './journal.js';
import type { Probes } from './mutants.js';

/** No timer can interrupt an endless loop, so every so many probes read the clock. */
const PROBES_PER_CHECK = 32;
/** A loop that goes on for this long after its deadline catches the error. */
const KILL_AFTER_MS = 10_000;
// Tests can replace the global ones.
const { setInterval, clearInterval } = globalThis;
const now = performance.now.bind(performance);

/**
 * A clock in ms that stands still while this thread waits for a processor, so that a busy machine causes no
 * timeouts.
 */
function ownTime(): number {
  const [, waitedNs] = readFileSync('/proc/thread-self/schedstat', 'utf8').split(' ');
  return now() - Number(waitedNs) / 1e6;
}

const round = existsSync(ROUND) ? (JSON.parse(readFileSync(ROUND, 'utf8')) as Round) : undefined;
const reached = new Set<string>();
let active = new Set<string>();
let probeCount = 0;
/** When the current run of a test times out, by `ownTime`. */
let deadline = Infinity;

function probe<T>(id: string, actual: T, mutated: T): T {
  if (active.size > 0 && ++probeCount % PROBES_PER_CHECK === 0 && ownTime() > deadline) {
    if (ownTime() > deadline + KILL_AFTER_MS) process.kill(process.pid, 'SIGKILL');
    throw new Error('the test takes too long');
  }
  if (Boolean(actual) !== Boolean(mutated)) reached.add(id);
  return active.has(id) ? mutated : actual;
}

function split(mutants: readonly string[], size: number): string[][] {
  const count = Math.ceil(mutants.length / size);
  return Array.from({ length: count }, (_, index) => mutants.slice(index * size, (index + 1) * size));
}

function note(mutant: string, test: RunnerTask, outcome: Trial['outcome']): void {
  append(`${TRIALS}/${mutant}`, { test: test.id, outcome });
}

const mutation: Probes = {
  force: (id, forced, actual) => probe(id, actual, forced),
  skips: (id) => probe(id, false, true),
  compare(id, left, operator, right) {
    const isOrdered = operator.startsWith('<') ? left < right : left > right;
    const actual = left === right ? operator.endsWith('=') : isOrdered;
    return probe(id, actual, left === right ? !actual : actual);
  },
};
Object.assign(globalThis, { mutation });

type Attempt = Parameters<TestRunner['onBeforeTryTask']>[1];

export default class MutationRunner extends TestRunner {
  /** The groups of mutants that the current test has not run with. */
  #groups: string[][] = [];
  /** The group that it runs with now. */
  #group: readonly string[] = [];
  /** If there are any, one more run follows the groups, without a mutant, to confirm them. */
  readonly #failures = new Map<string, Trial['outcome']>();
  #hasTimedOut = false;
  #startedAt = 0;

  override async onBeforeRunTask(test: RunnerTask): Promise<void> {
    this.#startedAt = ownTime();
    if (round !== undefined) {
      const kinds = Object.values(round.tests[test.id]?.mutants ?? {});
      const living = kinds.map((mutants) => mutants.filter((mutant) => !isKilled(mutant)));
      this.#groups = living.flatMap((mutants) => split(mutants, round.groupSize));
      this.#failures.clear();
      // `onAfterRetryTask` ends the repetitions.
      test.repeats = Infinity;
      if (this.#groups.length === 0) test.mode = 'skip';
    }
    await super.onBeforeRunTask(test);
  }

  override onBeforeTryTask(test: RunnerTestCase, attempt: Attempt): void {
    super.onBeforeTryTask(test, attempt);
    this.#group = this.#groups.shift() ?? [];
    active = new Set(this.#group);
    reached.clear();
    this.#hasTimedOut = false;
    if (active.size === 1) for (const mutant of active) note(mutant, test, 'started');
  }

  async runTask(test: RunnerTestCase): Promise<void> {
    const timeout = Promise.withResolvers<never>();
    deadline = ownTime() + (round?.tests[test.id]?.timeoutMs ?? test.timeout);
    const timer = setInterval(() => {
      if (ownTime() < deadline) return;
      this.#hasTimedOut = true;
      timeout.reject(new Error('the test takes too long'));
    }, 250);
    try {
      await Promise.race([TestRunner.getTestFn(test)(), timeout.promise]);
    } catch (reason) {
      // A mutant could keep the hooks after the test from ending.
      active.clear();
      throw reason;
    } finally {
      clearInterval(timer);
      deadline = Infinity;
    }
  }

  override async onAfterRetryTask(test: RunnerTestCase, attempt: Attempt): Promise<void> {
    await super.onAfterRetryTask(test, attempt);
    if (round === undefined || test.result === undefined) return;
    const hasPassed = test.result.state === 'pass';
    const group = this.#group;
    active.clear();
    if (group.length === 0) this.#confirmFailures(test, hasPassed);
    else if (hasPassed) this.#notePassed(test, group);
    else this.#noteFailed(group);
    // Vitest does not repeat a skipped test.
    if (this.#groups.length === 0 && this.#failures.size === 0) test.result.state = 'skip';
  }

  #notePassed(test: RunnerTask, group: readonly string[]): void {
    // One mutant can keep the test from reaching another one.
    const missed = group.filter((mutant) => !reached.has(mutant));
    const repeated = missed.length < group.length ? missed : [];
    if (repeated.length > 0) this.#groups.push(repeated);
    for (const mutant of group.filter((one) => !repeated.includes(one)))
      append(`${TRIALS}/${mutant}`, { test: test.id, outcome: 'passed', group });
  }

  #noteFailed(group: readonly string[]): void {
    if (group.length > 1) this.#groups.push(...split(group, Math.ceil(group.length / 2)));
    else for (const mutant of group) this.#failures.set(mutant, this.#hasTimedOut ? 'timeout' : 'failed');
  }

  #confirmFailures(test: RunnerTask, passesUnchanged: boolean): void {
    for (const [mutant, outcome] of this.#failures) note(mutant, test, passesUnchanged ? outcome : 'void');
    this.#failures.clear();
  }

  override onAfterRunTask(test: RunnerTask): void {
    super.onAfterRunTask(test);
    if (round !== undefined) return;
    append(BASELINES, {
      test: test.id,
      file: relative('.', test.file.filepath),
      title: test.name,
      hasPassed: test.result?.state === 'pass',
      durationMs: ownTime() - this.#startedAt,
      mutants: [...reached],
    });
  }
}

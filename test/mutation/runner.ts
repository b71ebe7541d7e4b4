/**
 * Runs in each test process: repeats a test once for each of its mutants, without loading any module again.
 */
import { existsSync, readFileSync } from 'node:fs';
import { relative } from 'node:path';
import { type RunnerTask, type RunnerTestCase, TestRunner } from 'vitest';
import { append, BASELINES, isKilled, ROUND, type Round, type Trial, TRIALS } from './journal.js';
import type { Probes } from './mutants.js';

/** A mutant that passes more probes in one test is in an endless loop, which no timer can interrupt. */
const MAX_PROBES = 5_000_000;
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
let active: string | undefined;
let probeCount = 0;

function probe<T>(id: string, actual: T, mutated: T): T {
  if (active !== undefined && ++probeCount > MAX_PROBES) process.kill(process.pid, 'SIGKILL');
  if (Boolean(actual) !== Boolean(mutated)) reached.add(id);
  return id === active ? mutated : actual;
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
  /**
   * The mutants of the current test. One more run follows them, without a mutant, to confirm the failures.
   */
  #mutants: string[] = [];
  readonly #failures = new Map<string, Trial['outcome']>();
  #hasTimedOut = false;
  #startedAt = 0;

  override async onBeforeRunTask(test: RunnerTask): Promise<void> {
    reached.clear();
    this.#startedAt = ownTime();
    if (round !== undefined) {
      this.#mutants = round[test.id]?.mutants.filter((mutant) => !isKilled(mutant)) ?? [];
      this.#failures.clear();
      test.repeats = this.#mutants.length;
      if (this.#mutants.length === 0) test.mode = 'skip';
    }
    await super.onBeforeRunTask(test);
  }

  override onBeforeTryTask(test: RunnerTestCase, attempt: Attempt): void {
    super.onBeforeTryTask(test, attempt);
    active = this.#mutants[attempt.repeats];
    probeCount = 0;
    this.#hasTimedOut = false;
    if (active !== undefined) append(`${TRIALS}/${active}`, { test: test.id, outcome: 'started' });
  }

  async runTask(test: RunnerTestCase): Promise<void> {
    if (round !== undefined && active === undefined && this.#failures.size === 0) return;
    const timeout = Promise.withResolvers<never>();
    const deadline = ownTime() + (round?.[test.id]?.timeoutMs ?? test.timeout);
    const timer = setInterval(() => {
      if (ownTime() < deadline) return;
      this.#hasTimedOut = true;
      timeout.reject(new Error('the test takes too long'));
    }, 250);
    try {
      await Promise.race([TestRunner.getTestFn(test)(), timeout.promise]);
    } finally {
      clearInterval(timer);
    }
  }

  override async onAfterRetryTask(test: RunnerTestCase, attempt: Attempt): Promise<void> {
    await super.onAfterRetryTask(test, attempt);
    const hasPassed = test.result?.state === 'pass';
    if (active === undefined) {
      for (const [mutant, outcome] of this.#failures)
        append(`${TRIALS}/${mutant}`, { test: test.id, outcome: hasPassed ? outcome : 'void' });
    } else if (hasPassed) append(`${TRIALS}/${active}`, { test: test.id, outcome: 'passed' });
    else this.#failures.set(active, this.#hasTimedOut ? 'timeout' : 'failed');
    active = undefined;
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

/**
 * Plants small defects (mutants) in the code of mutation/targets.ts, and lists those that no test notices.
 * `make mutate` runs it.
 *
 *   ONLY=WORD   only the source files with that word in their path; separate several words by spaces
 *   AGAIN=1     only the mutants that the last run has not killed
 *   REPORT=1    runs nothing, and prints the results so far
 *   EXHAUSTIVE=0  only the tests of `make test`, instead of all cases (support/exhaustive.ts)
 *
 * The tests first run unchanged, to find out which mutants each of them reaches. Then each mutant gets its
 * fastest tests, more of them in each round, until one fails. Few tests fail in the later rounds, so these
 * try many mutants at once.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import {
  type Baseline,
  BASELINES,
  DIRECTORY,
  isKilled,
  readBaselines,
  readTrials,
  ROUND,
  type Round,
  TRIALS,
} from './mutation/journal.js';
import { instrument, type Mutant } from './mutation/mutants.js';
import { isExcepted, SOURCES, targetOf } from './mutation/targets.js';

interface RoundSize extends Pick<Round, 'groupSize'> {
  /** How many more tests each living mutant gets. */
  readonly testsPerMutant: number;
}

const FIRST_ROUNDS: readonly RoundSize[] = [
  { testsPerMutant: 1, groupSize: 1 },
  { testsPerMutant: 2, groupSize: 3 },
];
const MIDDLE_ROUND: RoundSize = { testsPerMutant: 8, groupSize: 12 };
/** It is repeated while it kills, because each kill voids the runs of that mutant's groups. */
const LAST_ROUND: RoundSize = { testsPerMutant: Infinity, groupSize: 48 };

const { ONLY = '', AGAIN = '', REPORT = '' } = process.env;
const isChosen = (file: string) => ONLY.split(' ').some((word) => file.includes(word));
const sources = SOURCES.filter((source) => isChosen(`src/${source}`) && !isExcepted(source));
const files = sources.map((source) => `src/${source}`);
const testFilters = sources.flatMap((source) => targetOf(source)?.tests ?? []).map((name) => `test/${name}`);
const mutants = files.flatMap((file) => instrument(file, readFileSync(file, 'utf8')).mutants);

async function runTests(tests: readonly string[]): Promise<void> {
  const log = openSync(`${DIRECTORY}/vitest.log`, 'w');
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', '--config', 'test/mutation/vitest.config.ts'];
  const child = spawn(process.execPath, [...vitest, '--reporter=dot', ...new Set(tests)], {
    env: { EXHAUSTIVE: '1', ...process.env, MUTATED_FILES: files.join(' ') },
    stdio: ['ignore', log, log],
  });
  await once(child, 'exit');
}

const findKilled = () => new Set(mutants.map(({ id }) => id).filter(isKilled));

/**
 * Returns the tests that reach a mutant and have not run with it, the fastest first. A run in a group counts
 * only while the whole group lives: a real defect can cause the refusal that a test expects.
 */
function untriedTests(
  { id }: Mutant,
  baselines: readonly Baseline[],
  killed: ReadonlySet<string>,
): Baseline[] {
  const valid = readTrials(id).filter(({ group = [] }) => !group.some((other) => killed.has(other)));
  const tried = new Set(valid.map(({ test }) => test));
  return baselines
    .filter((baseline) => baseline.hasPassed && baseline.mutants.includes(id) && !tried.has(baseline.test))
    .sort((one, other) => one.durationMs - other.durationMs);
}

async function runRound(
  { testsPerMutant, groupSize }: RoundSize,
  baselines: readonly Baseline[],
): Promise<void> {
  const killed = findKilled();
  const living = mutants.filter(({ id }) => !killed.has(id));
  const round: Round = { groupSize, tests: {} };
  for (const mutant of living) {
    for (const { test, durationMs } of untriedTests(mutant, baselines, killed).slice(0, testsPerMutant)) {
      round.tests[test] ??= { timeoutMs: 2500 + 3 * durationMs, mutants: {} };
      (round.tests[test].mutants[mutant.kind] ??= []).push(mutant.id);
    }
  }
  const tests = baselines.filter(({ test }) => test in round.tests);
  if (tests.length === 0) return;
  console.log(`${String(living.length)} mutants are alive; running ${String(tests.length)} tests`);
  writeFileSync(ROUND, JSON.stringify(round));
  await runTests(tests.map(({ file }) => file));
}

async function run(): Promise<void> {
  for (const file of [BASELINES, ROUND]) rmSync(file, { force: true });
  for (const { id } of mutants) if (AGAIN === '' || !isKilled(id)) rmSync(`${TRIALS}/${id}`, { force: true });
  mkdirSync(TRIALS, { recursive: true });
  await runTests(testFilters);
  const baselines = readBaselines();
  if (baselines.length === 0) throw new Error(`no test has run: see ${DIRECTORY}/vitest.log`);
  for (const { file, title } of baselines.filter(({ hasPassed }) => !hasPassed))
    console.log(`not used, because it fails without a mutant: ${file}: ${title}`);
  if (AGAIN === '') for (const size of FIRST_ROUNDS) await runRound(size, baselines);
  await runRound(MIDDLE_ROUND, baselines);
  let killedBefore: number;
  do {
    killedBefore = findKilled().size;
    await runRound(LAST_ROUND, baselines);
  } while (findKilled().size > killedBefore);
}

function verdictOf(mutant: Mutant, baselines: readonly Baseline[], killed: ReadonlySet<string>): string {
  const trials = readTrials(mutant.id);
  const outcomes = trials.map(({ outcome }) => outcome);
  const count = (wanted: string) => outcomes.filter((outcome) => outcome === wanted).length;
  if (count('failed') > 0) return 'killed';
  if (count('timeout') > 0) return 'killed by a timeout';
  // Its test process has ended, or its test cannot be repeated.
  const passed = new Set(trials.filter(({ outcome }) => outcome === 'passed').map(({ test }) => test));
  if (trials.some(({ test }) => !passed.has(test))) return 'unclear';
  if (untriedTests(mutant, baselines, killed).length > 0) return 'unfinished';
  return outcomes.length === 0 ? 'not reached' : 'survived';
}

function report(): void {
  const baselines = readBaselines();
  const killed = findKilled();
  const verdicts = Map.groupBy(mutants, (mutant) => verdictOf(mutant, baselines, killed));
  for (const mutant of mutants.filter(({ id }) => !killed.has(id))) {
    const { file, line, change } = mutant;
    console.log(`${file}:${String(line)}: ${verdictOf(mutant, baselines, killed)}: ${change.slice(0, 120)}`);
  }
  const counts = [...verdicts].map(([verdict, found]) => `${String(found.length)} ${verdict}`);
  console.log(`${String(mutants.length)} mutants: ${counts.join(', ')}`);
}

if (mutants.length === 0) throw new Error(`no file of test/mutation/targets.ts matches ONLY=${ONLY}`);
if (REPORT === '') await run();
report();

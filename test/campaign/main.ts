/**
 * Runs parts of the campaign and writes the result of each part to build/campaign/PART.json. Then it prints a
 * table of all parts and writes it to build/campaign/table.txt. Node runs this file directly:
 *
 *   node test/campaign/main.ts [--report] [PART | K/N | --since COMMIT [--dry]]
 *
 * Without a part it runs all of them, or those that the changes since the commit call for. Each part then has
 * a process of its own, which writes to build/campaign/PART.log.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { partsFor } from './changes.ts';
import { type Part, parts, type Step } from './parts.ts';

const FOLDER = 'build/campaign';

interface Outcome {
  readonly commit: string;
  readonly passed: number;
  readonly failed: readonly string[];
  readonly skipped: number;
  readonly seconds: number;
}

interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly status: string;
    /** Why the file could not be loaded, or why its setup or teardown failed. */
    readonly message: string;
    readonly assertionResults: readonly { readonly fullName: string; readonly status: string }[];
  }[];
}

const git = (...args: string[]) => execFileSync('git', args, { encoding: 'utf8' }).trim();

/** Ends with `+` if there are uncommitted changes. */
function currentCommit(): string {
  return git('rev-parse', '--short', 'HEAD') + (git('status', '--porcelain') === '' ? '' : '+');
}

function refuse(message: string): never {
  console.error(message);
  process.exit(2);
}

function choose(wanted: string): Part {
  const [, number, of] = /^(\d+)\/(\d+)$/.exec(wanted) ?? [];
  const found =
    number === undefined
      ? parts.find(({ name }) => name === wanted)
      : Number(of) === parts.length
        ? parts[Number(number) - 1]
        : undefined;
  if (found) return found;
  const names = parts.map(({ name }, index) => `${String(index + 1)}/${String(parts.length)} ${name}`);
  return refuse(`unknown part ${wanted}: the parts of the campaign are ${names.join(', ')}`);
}

/** Also files that are not committed yet, and both names of a file that was moved. */
function changedSince(commit: string): string[] {
  if (spawnSync('git', ['rev-parse', '--verify', `${commit}^{commit}`]).status !== 0)
    refuse(`unknown commit ${commit}: SINCE takes a commit, a branch or a tag`);
  const changed = git('diff', '-z', '--name-only', '--no-renames', commit, '--');
  const added = git('ls-files', '-z', '--others', '--exclude-standard');
  return (changed + added).split('\0').filter((file) => file !== '');
}

/** Prints the parts that the changes call for, each with the files that are the reason. */
function chooseSince(commit: string): Part[] {
  const touched = partsFor(changedSince(commit));
  for (const { part, files } of touched) console.log([part.name, ...files].join('\n  '));
  console.log(
    `the changes since ${commit} call for ${String(touched.length)} of ${String(parts.length)} parts`,
  );
  return touched.map(({ part }) => part);
}

/** Runs a script that prints the folder it has made. */
const folderOf = (script: string, argument: string) =>
  execFileSync(script, [argument], { encoding: 'utf8' }).trim();

function runStep(
  part: string,
  { name, projects, files = [], env, engine }: Step,
): Omit<Outcome, 'commit' | 'seconds'> {
  console.log(`\n== ${part}: ${name}`);
  const report = join(FOLDER, `${part}-report.json`);
  // A step that fails before it writes its report must not count the tests of the previous step.
  rmSync(report, { force: true });
  const folders = engine === undefined ? {} : { LAB_ENGINE: folderOf('plugin/dev/engine-folder.sh', engine) };
  const { status } = spawnSync(
    process.execPath,
    [
      ...['node_modules/vitest/vitest.mjs', 'run', '--config', 'test/vitest.config.ts', ...files],
      ...projects.map((project) => `--project=${project}`),
      ...['--reporter=verbose', '--reporter=json', `--outputFile.json=${report}`],
    ],
    {
      stdio: 'inherit',
      // Variables of the caller, such as a seed or MINUTES, override those of the step.
      env: { ...env, ...process.env, TEST_COSTS: join(FOLDER, 'costs'), ...folders },
    },
  );
  const suites = existsSync(report) ? (JSON.parse(readFileSync(report, 'utf8')) as Report).testResults : [];
  const all = suites.flatMap(({ assertionResults }) => assertionResults);
  const failed = all.filter((test) => test.status === 'failed').map((test) => `${name}: ${test.fullName}`);
  const broken = suites
    .filter(
      (suite) =>
        suite.status === 'failed' && suite.assertionResults.every((test) => test.status !== 'failed'),
    )
    .map((suite) => `${name}: ${suite.name} failed outside its tests: ${suite.message.split('\n')[0]!}`);
  const failures = [...failed, ...broken];
  const passed = all.filter((test) => test.status === 'passed').length;
  // A step without a passed test proves nothing, so it counts as failed.
  if (failures.length === 0 && (status !== 0 || passed === 0))
    failures.push(`${name}: no test passed, or Vitest failed outside of a test: see the output of this step`);
  return { passed, failed: failures, skipped: all.length - passed - failed.length };
}

function runPart({ name, steps }: Part): Outcome {
  const commit = currentCommit();
  const began = performance.now();
  const outcomes = steps.map((step) => runStep(name, step));
  const outcome: Outcome = {
    commit,
    passed: outcomes.reduce((sum, { passed }) => sum + passed, 0),
    failed: outcomes.flatMap(({ failed }) => failed),
    skipped: outcomes.reduce((sum, { skipped }) => sum + skipped, 0),
    seconds: Math.round((performance.now() - began) / 1000),
  };
  writeFileSync(join(FOLDER, `${name}.json`), `${JSON.stringify(outcome, null, 2)}\n`);
  return outcome;
}

async function runInOwnProcess(part: string): Promise<boolean> {
  const file = join(FOLDER, `${part}.log`);
  const log = openSync(file, 'w');
  const child = spawn(process.execPath, ['test/campaign/main.ts', part], { stdio: ['ignore', log, log] });
  closeSync(log);
  const [code] = (await once(child, 'exit')) as [number | null];
  console.log(
    `${new Date().toTimeString().slice(0, 5)}  ${part}: ${code === 0 ? 'ok' : `FAILED, see ${file}`}`,
  );
  return code === 0;
}

async function runParts(wanted: readonly Part[]): Promise<boolean> {
  const began = performance.now();
  const results: boolean[] = [];
  const inSequence = async (chosen: readonly Part[]) => {
    for (const { name } of chosen) results.push(await runInOwnProcess(name));
  };
  console.log(`campaign: ${String(wanted.length)} parts; each can take 40 minutes`);
  await Promise.all([
    inSequence(wanted.filter(({ isLight }) => !isLight)),
    inSequence(wanted.filter(({ isLight }) => isLight)),
  ]);
  console.log(`\ntotal time of all parts: ${((performance.now() - began) / 60_000).toFixed(1)} min`);
  return results.every(Boolean);
}

function readOutcome(part: string): Outcome | undefined {
  const file = join(FOLDER, `${part}.json`);
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Outcome) : undefined;
}

function table(): string {
  const now = currentCommit();
  const rows = parts.map(({ name }, index) => {
    const outcome = readOutcome(name);
    const place = `${String(index + 1)}/${String(parts.length)}`;
    if (!outcome) return [place, name, '-', '-', 'did not run', '-'];
    const { commit, passed, failed, skipped, seconds } = outcome;
    const tests = `${String(passed + failed.length)}${skipped > 0 ? `, ${String(skipped)} skipped` : ''}`;
    const result = `${failed.length === 0 ? 'ok' : `${String(failed.length)} FAILED`}${commit === now ? '' : ', on another commit'}`;
    return [place, name, commit, tests, result, `${(seconds / 60).toFixed(1)} min`];
  });
  const all = [['part', 'name', 'commit', 'tests', 'result', 'duration'], ...rows];
  const widths = all[0]!.map((_, column) => Math.max(...all.map((row) => row[column]!.length)));
  const lines = all.map((row) =>
    row
      .map((cell, column) => cell.padEnd(widths[column]!))
      .join('  ')
      .trimEnd(),
  );
  const failed = parts.flatMap(
    ({ name }) => readOutcome(name)?.failed.map((one) => `FAILED  ${name}: ${one}`) ?? [],
  );
  return [`campaign at ${now}`, ...lines, ...failed].join('\n');
}

const { values, positionals } = parseArgs({
  options: { report: { type: 'boolean' }, since: { type: 'string' }, dry: { type: 'boolean' } },
  allowPositionals: true,
});
const { report = false, since, dry = false } = values;
const [wanted] = positionals;
if (since !== undefined && wanted !== undefined) refuse('PART and SINCE both select parts: give one of them');
if (dry && since === undefined) refuse('DRY=1 names the parts for a change: also give SINCE=commit');
const single = wanted === undefined ? null : choose(wanted);
const several = since === undefined ? parts : chooseSince(since);
if (dry || several.length === 0) process.exit(0);
mkdirSync(FOLDER, { recursive: true });
const hasPassed = report || (single ? runPart(single).failed.length === 0 : await runParts(several));
const summary = table();
writeFileSync(join(FOLDER, 'table.txt'), `${summary}\n`);
console.log(`\n${summary}`);
process.exitCode = hasPassed ? 0 : 1;

/**
 * Prints the total result of all parts of `make test`. Each part writes these files to a folder: NAME.code
 * (its exit code), NAME.seconds (its duration) and, if it runs tests, NAME.json (Vitest's JSON report).
 *
 * The output lists the skipped tests, the failures and the duration of each part. The last line is "N passed,
 * N failed". A part that fails without a failed test counts as one failure. Each failure includes the first
 * lines of its reason, because often only the end of a run's output is kept.
 *
 * Node runs this file directly: node test/summary.ts FOLDER
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';

const REASON_LINES = 6;
/** A failed expectation has the whole output of a command in one line. */
const LINE_LENGTH = 3000;

interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly status: string;
    readonly message: string;
    readonly assertionResults: readonly {
      readonly fullName: string;
      readonly status: string;
      readonly failureMessages: readonly string[];
    }[];
  }[];
}

interface Failure {
  readonly name: string;
  readonly reason: string;
}

interface Tally {
  readonly seconds: number | undefined;
  readonly passed: number;
  readonly failed: readonly Failure[];
  readonly skipped: readonly string[];
}

function tallyOf(report: Report): Omit<Tally, 'seconds'> {
  const tests = report.testResults.flatMap((suite) => suite.assertionResults);
  const inState = (...states: string[]) => tests.filter((test) => states.includes(test.status));
  // A file that cannot be loaded has no failed test, but counts as a failure.
  const broken = report.testResults.filter(
    (suite) => suite.status === 'failed' && !suite.assertionResults.some((test) => test.status === 'failed'),
  );
  return {
    passed: inState('passed').length,
    failed: [
      ...inState('failed').map((test) => ({ name: test.fullName, reason: test.failureMessages.join('\n') })),
      ...broken.map((suite) => ({ name: suite.name, reason: suite.message })),
    ],
    skipped: inState('pending', 'skipped', 'todo', 'disabled').map((test) => test.fullName),
  };
}

function beginningOf(reason: string): string {
  const lines = stripVTControlCharacters(reason).split('\n');
  const isFrame = (line: string) => /^ +at /.test(line);
  const where = lines.find((line) => isFrame(line) && !line.includes('node_modules'));
  const said = lines.filter((line) => line.trim() !== '' && !isFrame(line)).slice(0, REASON_LINES);
  return [...said, ...(where === undefined ? [] : [where.trim()])]
    .map((line) => `        ${line.slice(0, LINE_LENGTH)}\n`)
    .join('');
}

function tallyPart(folder: string, part: string): Tally {
  const file = join(folder, `${part}.json`);
  const red = readFileSync(join(folder, `${part}.code`), 'utf8').trim() !== '0';
  const tally = existsSync(file)
    ? tallyOf(JSON.parse(readFileSync(file, 'utf8')) as Report)
    : { passed: 0, failed: [], skipped: [] };
  const took = join(folder, `${part}.seconds`);
  const seconds = existsSync(took) ? Number(readFileSync(took, 'utf8')) : undefined;
  const silent = red && tally.failed.length === 0;
  const failed = silent
    ? [
        {
          name: 'the part ended with an error, but no test failed',
          reason: 'see the output of this part above',
        },
      ]
    : tally.failed;
  return { ...tally, failed, seconds };
}

const folder = process.argv[2] ?? 'build/reports';
const parts = (existsSync(folder) ? readdirSync(folder) : [])
  .filter((name) => name.endsWith('.code'))
  .map((name) => name.slice(0, -'.code'.length));

let passed = 0;
// If there is no part, the run failed before its first one.
let failed = parts.length === 0 ? 1 : 0;
const times: string[] = [];
for (const part of parts) {
  const tally = tallyPart(folder, part);
  if (tally.seconds !== undefined) times.push(`${part} ${String(tally.seconds)} s`);
  for (const name of tally.skipped) console.log(`skipped ${part}: ${name}`);
  for (const { name, reason } of tally.failed)
    process.stdout.write(`FAILED  ${part}: ${name}\n${beginningOf(reason)}`);
  passed += tally.passed;
  failed += tally.failed.length;
}
if (times.length > 0) console.log(times.join(', '));
console.log(`${String(passed)} passed, ${String(failed)} failed`);
process.exitCode = failed === 0 ? 0 : 1;

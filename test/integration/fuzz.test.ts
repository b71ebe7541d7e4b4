/**
 * Runs the fuzzers of the C code that reads input from the network (test/fuzz/fuzz.h). FUZZ_SEED selects
 * other input, and FUZZ_TIMES makes the runs so many times as long.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { exec, type Result } from '../support/exec.js';
import { buildSanitized, fuzzFolder, rolesFolder, whyNoSanitizers } from '../support/sanitizers.js';
import { isExhaustive, sampleOf } from '../support/exhaustive.js';

/** A change of the product's code that a fuzzer must notice. */
interface PlantedBug {
  readonly file: string;
  readonly right: string;
  readonly wrong: string;
  readonly report: string;
}

interface Fuzzer {
  readonly name: string;
  /** Its files in test/fuzz/. */
  readonly own: readonly string[];
  /** The files of the product that are linked with it. */
  readonly linked: readonly string[];
  readonly cases: number;
  /**
   * What a run must reach, in alphabetical order. Otherwise its input is rejected too early to find anything.
   */
  readonly outcomes: readonly string[];
  readonly bug: PlantedBug;
}

const roomOutcomes = [
  'a flood',
  'a member stays',
  'a rush',
  'an unauthenticated caller was admitted',
  'an unauthenticated caller was not admitted',
];

const fuzzers: readonly Fuzzer[] = [
  {
    name: 'login',
    own: ['fuzz-login.c'],
    linked: ['login.c'],
    cases: 20_000,
    outcomes: ['libiscsi rejects the proof', 'logged in', 'not logged in'],
    bug: {
      file: 'login.c',
      right: '(stage != SECURITY || transit)',
      wrong: '(stage == SECURITY && transit)',
      report: 'only there',
    },
  },
  {
    name: 'writer',
    own: ['fuzz-writer.c'],
    linked: ['writer.c'],
    cases: 3000,
    outcomes: [
      'a process logs in and out',
      'a second process is refused',
      'an unauthenticated caller is ignored',
    ],
    bug: {
      file: 'writer.c',
      right: 'char process[2 * PROCESS_BYTES + 1];\n    const',
      wrong: 'char process[2 * PROCESS_BYTES];\n    const',
      report: 'AddressSanitizer: stack-buffer-overflow',
    },
  },
  {
    name: 'space',
    own: ['fuzz-space.c'],
    linked: ['space.c'],
    cases: 5000,
    outcomes: ['accepted', 'refused'],
    bug: {
      file: 'space.c',
      right: 'block_size > LARGEST_BLOCK_SIZE',
      wrong: '0',
      report: 'runtime error: shift exponent',
    },
  },
  {
    name: 'portal',
    own: ['fuzz-portal.c', 'callers.c'],
    linked: ['portal.c', 'waiting-room.c'],
    cases: 400,
    outcomes: roomOutcomes,
    bug: {
      file: 'portal.c',
      right: 'length < whole',
      wrong: 'length + 8 < whole',
      report: 'AddressSanitizer: heap-buffer-overflow',
    },
  },
  {
    name: 'gate',
    own: ['fuzz-gate.c', 'callers.c'],
    linked: ['waiting-room.c'],
    cases: 400,
    outcomes: roomOutcomes,
    bug: {
      file: 'waiting-room.c',
      right: 'guest_count == MAX_GUESTS',
      wrong: 'guest_count > MAX_GUESTS',
      report: 'waiting-room.c',
    },
  },
  {
    name: 'transfer',
    own: ['fuzz-transfer.c'],
    linked: ['send.c', 'receive.c', 'chunks.c', 'windows.c'],
    cases: 50,
    outcomes: ['cut off', 'other data', 'received', 'the receiver is rejected', 'the sender is rejected'],
    bug: {
      file: 'chunks.c',
      right: ' && start < size',
      wrong: '',
      report: 'AddressSanitizer: heap-buffer-overflow',
    },
  },
];

const FIXED_SEED = '1';
const seed = process.env['FUZZ_SEED'] ?? FIXED_SEED;
const times = Number(process.env['FUZZ_TIMES'] ?? '1');
const timeoutMs = 80_000 + times * 3000;
const chosen = sampleOf(fuzzers);
const scratch = mkdtempSync(join(tmpdir(), 'fuzz-'));
const skipReason = whyNoSanitizers();
if (skipReason !== null) console.warn(`skipping the fuzz tests: ${skipReason}`);

afterAll(() => {
  rmSync(scratch, { recursive: true });
});

async function build(fuzzer: Fuzzer, sources: string): Promise<string> {
  const program = join(mkdtempSync(join(scratch, 'program-')), fuzzer.name);
  const own = ['fuzz.c', ...fuzzer.own].map((file) => join(fuzzFolder, file));
  await buildSanitized(program, [...own, ...fuzzer.linked.map((file) => join(sources, file))], sources);
  return program;
}

function run(program: string, withSeed: string, cases: number): Promise<Result> {
  return exec(program, [withSeed, String(cases)], { timeoutMs });
}

/** Returns a folder with a copy of the product's code that has the bug. */
function plant({ file, right, wrong }: PlantedBug): string {
  const sources = mkdtempSync(join(scratch, 'sources-'));
  cpSync(rolesFolder, sources, { recursive: true });
  const text = readFileSync(join(sources, file), 'utf8');
  expect(text.includes(right), `${file} has changed: plant another bug`).toBe(true);
  writeFileSync(join(sources, file), text.replace(right, wrong));
  return sources;
}

describe.skipIf(skipReason !== null).each(chosen)('the fuzzer $name', { timeout: timeoutMs }, (fuzzer) => {
  it(`finds no defect with FUZZ_SEED=${seed} FUZZ_TIMES=${String(times)}`, async () => {
    const program = await build(fuzzer, rolesFolder);
    const { code, stdout, stderr } = await run(program, seed, fuzzer.cases * times);
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
    expect(stdout.match(/^[^:\n]+/gm)?.toSorted()).toEqual(fuzzer.outcomes);

    const repeat = () => run(program, seed, fuzzer.cases / 10);
    expect(await repeat(), 'a seed repeats a run').toEqual(await repeat());
  });

  // This tests the fuzzer, not the product.
  if (!isExhaustive) return;
  it(`finds a bug that is planted in ${fuzzer.bug.file}`, async () => {
    const { code, stderr } = await run(await build(fuzzer, plant(fuzzer.bug)), FIXED_SEED, fuzzer.cases);
    expect(stderr).toContain(fuzzer.bug.report);
    expect(code).toBe(1);
  });
});

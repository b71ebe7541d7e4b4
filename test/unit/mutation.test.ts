/** The mutation run takes all code that has no exception, and plants each kind of defect. */
import { matchesGlob } from 'node:path';
import { runInNewContext } from 'node:vm';
import { describe, expect, it } from 'vitest';
import { testFiles } from '../campaign/changes.js';
import { instrument, type Probes } from '../mutation/mutants.js';
import { EXCEPTIONS, isExcepted, SOURCES, targetOf, TARGETS } from '../mutation/targets.js';

const hasFileIn = (folder: string) => SOURCES.some((source) => source.startsWith(`${folder}/`));

/** A service can be deleted with its tests, and without a change of the targets. */
function isOfDeletedService(path: string): boolean {
  const service = /\bservices\/\w+(?=\/|$)/.exec(path)?.[0];
  return service !== undefined && !hasFileIn(service);
}

describe('test/mutation/targets.ts', () => {
  it('has a target or an exception for each source file', () => {
    expect(SOURCES.filter((source) => targetOf(source) === undefined && !isExcepted(source))).toEqual([]);
  });

  it('names only folders that exist', () => {
    const folders = TARGETS.flatMap((target) => target.folders);
    expect(folders.filter((folder) => !hasFileIn(folder) && !isOfDeletedService(folder))).toEqual([]);
  });

  it('names only tests that exist', () => {
    const missing = TARGETS.flatMap(({ tests }) => tests).filter(
      (beginning) => !testFiles.some((file) => file.startsWith(`test/${beginning}`)),
    );
    expect(missing.filter((beginning) => !isOfDeletedService(beginning))).toEqual([]);
  });

  it('has no exception without a file', () => {
    const unused = EXCEPTIONS.flatMap(({ files }) => files).filter(
      (pattern) => !SOURCES.some((source) => matchesGlob(source, pattern)),
    );
    expect(unused.filter((pattern) => !isOfDeletedService(pattern))).toEqual([]);
  });

  it('has no exception without a reason', () => {
    expect(EXCEPTIONS.filter(({ reason }) => reason.trim() === '')).toEqual([]);
  });
});

describe('a mutant', () => {
  /** Runs the body of a function once with each of its mutants, and returns the results. */
  function resultsOf(body: string): unknown[] {
    const { code, mutants } = instrument('sample.ts', `(() => { ${body} })`);
    const results = mutants.map((active) => {
      const mutation: Probes = {
        force: (id, forced, actual) => (id === active.id ? forced : actual),
        skips: (id) => id === active.id,
        compare: (id, left, _operator, right) => (id === active.id ? left <= right : left < right),
      };
      return JSON.stringify(runInNewContext(`${code}()`, { mutation }));
    });
    return results.map((result): unknown => JSON.parse(result));
  }

  it.each<[string, string, unknown]>([
    ['drops an operand', 'const [a, b] = [1, 0]; return a && b ? "both" : "not";', 'both'],
    ['drops a check', 'const a = 1; if (a) return "refused"; return "done";', 'done'],
    ['drops the condition of an action', 'let a = 0; if (a) a = 5; return a;', 5],
    ['drops a call', 'const a = []; a.push(1); return a;', []],
    ['drops an assignment', 'let a = 0; a = 1; return a;', 0],
    ['drops an increment', 'let a = 0; a++; return a;', 0],
    ['drops the change of a field', 'const a = { b: 1 }; return { ...a, b: 2 };', { b: 1 }],
    ['drops a filter', 'return [0, 1].filter((one) => one);', [0, 1]],
    ['inverts a flag', 'return { force: false };', { force: true }],
    ['inverts an answer', 'return false;', true],
    ['moves a boundary', 'return 1 < 1;', true],
    ['drops a comparison of a transaction', 'return { if: [1, 2] };', { if: [2] }],
  ])('%s', (_kind, body, result) => {
    expect(resultsOf(body)).toContainEqual(result);
  });
});

/** Finds the parts of the campaign that a change calls for. All paths start at the top of the repository. */
import { globSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { coveredByAll, type Part, parts, type Step } from './parts.ts';

const top = join(import.meta.dirname, '../..');
const isFile = (path: string) => statSync(join(top, path), { throwIfNoEntry: false })?.isFile() === true;

export const filesMatching = (pattern: string): string[] => globSync(pattern, { cwd: top }).filter(isFile);

export const startsWithAny = (file: string, beginnings: readonly string[]): boolean =>
  beginnings.some((beginning) => file.startsWith(beginning));

export const testFiles = filesMatching('test/*/**/*.{test,soak,bench}.ts');
const sources = filesMatching('src/**/*.{ts,tsx}');

/** The files that Vitest selects for a step. */
export function testFilesOf({ projects, files = [''] }: Pick<Step, 'projects' | 'files'>): string[] {
  const folders = projects.map((project) => `test/${project}/`);
  return testFiles.filter(
    (file) => startsWithAny(file, folders) && files.some((word) => file.includes(word)),
  );
}

/** Not only imports: tests also start programs by their paths. */
const QUOTED_PATH = /(?<=')[\w./-]+\.(?:js|ts|c|pl)(?=')/g;
const knownReferences = new Map<string, string[]>();

function referencesOf(file: string): string[] {
  let references = knownReferences.get(file);
  if (!references) {
    const paths = readFileSync(join(top, file), 'utf8').match(QUOTED_PATH) ?? [];
    references = paths
      .map((path) => path.replace(/\.js$/, '.ts'))
      .flatMap((path) => [join(dirname(file), path), path])
      .filter(isFile);
    knownReferences.set(file, references);
  }
  return references;
}

/** The files, and all that they use in the folder, directly or through other files of the folder. */
function withHelpers(files: readonly string[], folder: string): string[] {
  const found = new Set(files);
  // The loop also visits the files that it adds.
  for (const file of found)
    for (const reference of referencesOf(file)) if (reference.startsWith(folder)) found.add(reference);
  return [...found];
}

function causesOf({ covers, steps }: Part, changed: readonly string[]): string[] {
  const covered = sources.filter((file) => startsWithAny(file, covers));
  const used = new Set([
    ...withHelpers(steps.flatMap(testFilesOf), 'test/'),
    ...withHelpers(covered, 'src/lib/'),
  ]);
  return changed.filter(
    (file) => used.has(file) || coveredByAll.includes(file) || startsWithAny(file, covers),
  );
}

/**
 * Returns the parts that the changed files call for, each with those files. A part depends on what it covers,
 * on what that uses in `src/lib/`, and on its test files and their helpers.
 */
export function partsFor(changed: readonly string[]): { part: Part; files: string[] }[] {
  return parts
    .map((part) => ({ part, files: causesOf(part, changed) }))
    .filter(({ files }) => files.length > 0);
}

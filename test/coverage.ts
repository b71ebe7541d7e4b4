/**
 * Prints which share of each folder of src/ the tests have run. `make coverage` measures that first.
 *
 * Node runs this file directly: node test/coverage.ts SUMMARY
 */
import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';

interface Count {
  readonly total: number;
  readonly covered: number;
}

/** One file in Vitest's report "json-summary". */
interface FileCoverage {
  readonly lines: Count;
  readonly branches: Count;
}

function folderOf(file: string): string {
  const [first = '', ...rest] = relative(join(import.meta.dirname, '../src'), file).split('/');
  return rest.length === 0 ? 'src/*.ts' : `src/${first}/`;
}

function sumOf(counts: readonly Count[], field: keyof Count): number {
  return counts.reduce((sum, count) => sum + count[field], 0);
}

function shareOf(counts: readonly Count[]): string {
  const total = sumOf(counts, 'total');
  return total === 0 ? '-' : `${String(Math.floor((100 * sumOf(counts, 'covered')) / total))} %`;
}

function printRow(name: string, cells: readonly string[]): void {
  console.log(name.padEnd(22) + cells.map((cell) => cell.padStart(14)).join(''));
}

function printFiles(name: string, files: readonly FileCoverage[]): void {
  const lines = files.map((file) => file.lines);
  const branches = files.map((file) => file.branches);
  printRow(name, [String(sumOf(lines, 'total')), shareOf(lines), shareOf(branches)]);
}

const summary = JSON.parse(readFileSync(process.argv[2] ?? '', 'utf8')) as Record<string, FileCoverage>;
const files = Object.entries(summary)
  .filter(([path]) => path !== 'total')
  .map(([path, coverage]) => ({ ...coverage, folder: folderOf(path) }));

printRow('FOLDER', ['LINES', 'LINES RUN', 'BRANCHES RUN']);
for (const folder of new Set(files.map((file) => file.folder).toSorted()))
  printFiles(
    folder,
    files.filter((file) => file.folder === folder),
  );
printFiles('all', files);
console.log(
  'Not counted: code that runs only on lab hosts or in child processes, and the roles (Perl and C).',
);

/** Measures and walks a user's directory that does not fit into memory. It follows no link. */
import { lstat, readdir } from 'node:fs/promises';
import path from 'node:path';
import { unlessMissing } from '../../lib/files.js';
import { openEntry, type OpenFile, pathIn } from './open-path.js';

/** What the plugin leaves among the files of users. It has the same data a second time. */
export const LEFTOVERS = [
  '.openebs-originals',
  '*.from-openebs-*',
  '*.before-restore-*',
  '*.before-move-*',
  '.openebs-restore-*',
];

export interface TreeSize {
  readonly bytes: number;
  /** Counts directories and links too. */
  readonly files: number;
}

/** A file, or a directory with all that is below it. */
export interface Branch extends TreeSize {
  /** Relative to the top of its tree. */
  readonly name: string;
}

export interface WalkRules {
  /** Relative paths. They are not even opened, because a disk that is mounted there may hang. */
  readonly skipped: readonly string[];
  /** Called after each answer of the disk. */
  readonly advance: () => void;
}

const LEFTOVER = new RegExp(`^(${LEFTOVERS.join('|').replaceAll('.', '\\.').replaceAll('*', '.*')})$`, 's');

/**
 * Measures each entry of a directory. In place of one with a skipped path in it, it measures the entries of
 * that. The count of a branch ends soon after it has passed the limit.
 */
export async function measureBranches(
  top: OpenFile,
  rules: WalkRules,
  limit: TreeSize,
  directory = '',
): Promise<Branch[]> {
  const branches: Branch[] = [];
  for (const name of await namesIn(top, directory, rules)) {
    const entry = await openEntry(top.handle, name);
    if (entry === null) continue;
    await using _open = entry.handle;
    const branch = { name: path.join(directory, name), bytes: Number(entry.stats.size), files: 1 };
    const isDirectory = entry.stats.isDirectory();
    if (isDirectory && rules.skipped.some((one) => one.startsWith(`${branch.name}/`))) {
      branches.push(...(await measureBranches(entry, rules, limit, branch.name)));
      continue;
    }
    if (isDirectory) await addSizes(entry, branch, rules, limit);
    branches.push(branch);
  }
  return branches;
}

export function exceeds({ bytes, files }: TreeSize, limit: TreeSize): boolean {
  return bytes > limit.bytes || files > limit.files;
}

async function addSizes(
  directory: OpenFile,
  sum: { bytes: number; files: number },
  rules: WalkRules,
  limit: TreeSize,
): Promise<void> {
  const names = await namesIn(directory, '', { ...rules, skipped: [] });
  sum.files += names.length;
  if (exceeds(sum, limit)) return;
  const all = await Promise.all(names.map((name) => unlessMissing(lstat(pathIn(directory.handle, name)))));
  sum.bytes += all.reduce((bytes, stats) => bytes + (stats?.isFile() ? stats.size : 0), 0);
  for (const name of names.filter((_, index) => all[index]?.isDirectory())) {
    const entry = exceeds(sum, limit) ? null : await openEntry(directory.handle, name);
    await using _open = entry?.handle;
    if (entry?.stats.isDirectory()) await addSizes(entry, sum, rules, limit);
  }
}

/** An entry of a tree. Its descriptor is open until the walk goes on. */
export interface WalkedEntry {
  /** Relative to the top of the tree. */
  readonly name: string;
  readonly parent: OpenFile;
  /** Null if it has vanished, or if its name is not UTF-8. */
  readonly file: OpenFile | null;
}

/** Yields all that is below a directory, and each directory before its entries. */
export async function* walk(parent: OpenFile, rules: WalkRules, directory = ''): AsyncGenerator<WalkedEntry> {
  for (const base of await namesIn(parent, directory, rules)) {
    const [name, file] = [path.join(directory, base), await openEntry(parent.handle, base)];
    await using _open = file?.handle;
    rules.advance();
    yield { name, parent, file };
    if (file?.stats.isDirectory()) yield* walk(file, rules, name);
  }
}

async function namesIn({ handle }: OpenFile, directory: string, rules: WalkRules): Promise<string[]> {
  const names = await readdir(pathIn(handle));
  rules.advance();
  return names.filter((name) => !LEFTOVER.test(name) && !rules.skipped.includes(path.join(directory, name)));
}

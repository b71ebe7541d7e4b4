/**
 * Moves a downloaded copy of a project's directory into a directory that has files already.
 *
 * INVARIANTS
 * - It deletes only from the download. What it replaces, it keeps in another directory.
 * - It follows no link, and enters no other disk.
 * - It never mixes the files of two git repositories.
 * - It can be repeated.
 */
import { type FileHandle, open, readdir, readlink, rename, rm, rmdir } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { syncPath } from '../../lib/files.js';
import { quote } from '../../lib/text.js';
import { findData, piecesOf, readRange } from './holes.js';
import { openEntry, type OpenFile, pathIn } from './open-path.js';
import { isEmptyDirectory } from './set-aside.js';

export interface MergeRules {
  /** Called after each answer of the disk. */
  readonly advance: () => void;
  /**
   * Opens the directory that keeps the former entries of this relative directory, on the same disk. Without
   * it, what is there stays as it is.
   */
  readonly openKept?: (directory: string) => Promise<FileHandle>;
}

/** Relative paths. */
export interface Merged {
  readonly added: string[];
  /** They were there with other content. */
  readonly different: string[];
}

const CHUNK_BYTES = 2 ** 20;

/** Empties `download`, which only root may be able to enter. */
export async function merge(download: FileHandle, target: FileHandle, rules: MergeRules): Promise<Merged> {
  const merged: Merged = { added: [], different: [] };
  await mergeEntries({ download, target, directory: '' }, rules, merged);
  return merged;
}

interface Level {
  readonly download: FileHandle;
  readonly target: FileHandle;
  readonly directory: string;
}

async function mergeEntries(level: Level, rules: MergeRules, merged: Merged): Promise<void> {
  for (const name of await readdir(pathIn(level.download))) {
    await mergeEntry(level, name, rules, merged);
    await rm(pathIn(level.download, name), { recursive: true, force: true });
    rules.advance();
  }
  await syncPath(pathIn(level.target));
}

async function mergeEntry(level: Level, name: string, rules: MergeRules, merged: Merged): Promise<void> {
  const { directory, download, target } = level;
  const [relative, from, to] = [path.join(directory, name), pathIn(download, name), pathIn(target, name)];
  const incoming = await openEntry(download, name);
  if (incoming === null) throw new AppError('conflict', `the name ${quote(relative, 200)} is not UTF-8`);
  await using _incoming = incoming.handle;
  const present = await openEntry(target, name);
  await using _present = present?.handle;
  if (present !== null) {
    const { stats } = present;
    if (stats.isDirectory() && stats.dev !== incoming.stats.dev) return;
    if (
      stats.isDirectory() &&
      incoming.stats.isDirectory() &&
      (name !== '.git' || (await isEmptyDirectory(to)))
    ) {
      await mergeEntries(
        { download: incoming.handle, target: present.handle, directory: relative },
        rules,
        merged,
      );
      return;
    }
    if (await isSame(download, target, name, rules)) return;
    // Docker creates an empty directory where a container mounts a file that is missing.
    if (await isEmptyDirectory(to)) await rmdir(to);
    else {
      merged.different.push(relative);
      if (rules.openKept === undefined) return;
      await using kept = await rules.openKept(directory);
      await rename(to, pathIn(kept, name));
      await syncPath(pathIn(kept));
      await rename(from, to);
      return;
    }
  }
  await rename(from, to);
  merged.added.push(relative);
}

/** Compares an entry of two directories: its type, whether it can be run, and all of its content. */
async function isSame(one: FileHandle, other: FileHandle, name: string, rules: MergeRules): Promise<boolean> {
  rules.advance();
  const first = await openEntry(one, name);
  await using _first = first?.handle;
  const second = await openEntry(other, name);
  await using _second = second?.handle;
  if (!first || !second || ((first.stats.mode ^ second.stats.mode) & 0o170100n) !== 0n) return false;
  if (first.stats.isSymbolicLink())
    return (await readlink(pathIn(one, name))) === (await readlink(pathIn(other, name)));
  if (first.stats.isFile()) return await hasSameContent(first, second, rules);
  if (!first.stats.isDirectory()) return true;
  const names = new Set([
    ...(await readdir(pathIn(first.handle))),
    ...(await readdir(pathIn(second.handle))),
  ]);
  for (const inner of names) if (!(await isSame(first.handle, second.handle, inner, rules))) return false;
  return true;
}

async function hasSameContent(one: OpenFile, other: OpenFile, { advance }: MergeRules): Promise<boolean> {
  if (one.stats.size !== other.stats.size) return false;
  await using first = await open(pathIn(one.handle), 'r');
  await using second = await open(pathIn(other.handle), 'r');
  for (const piece of piecesOf([...(await findData(one)), ...(await findData(other))], CHUNK_BYTES)) {
    if (!(await readRange(first, piece)).equals(await readRange(second, piece))) return false;
    advance();
  }
  return true;
}

/** Reads and writes small directories through descriptors. No link in them is followed. */
import {
  chmod,
  chown,
  lchown,
  lstat,
  lutimes,
  opendir,
  readlink,
  rmdir,
  symlink,
  unlink,
} from 'node:fs/promises';
import path from 'node:path';
import type { TarEntry, TarItem } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import { removeUnlessDirectory, syncPath, unlessMissing } from '../../lib/files.js';
import { isWithin } from '../../lib/paths.js';
import { quote } from '../../lib/text.js';
import { openEntry, type OpenFile, pathIn } from './open-path.js';
import { openDirectory, readContent, replaceFile } from './saved-files.js';

/** What an entry takes besides its path and its content, as in a tar archive. So empty files count too. */
const ENTRY_BYTES = 512;
const NO_CONTENT = Buffer.alloc(0);

/**
 * Returns a file, or a directory with all that is below it, in the order of their names. Null if they have
 * more than `maxBytes`. A socket, a pipe or a device has the type `special`.
 * @param name that of the first entry, with which all others begin
 * @param device if it is given, a directory on any other one is a `conflict`
 */
export async function readTree(
  top: OpenFile,
  name: string,
  maxBytes: number,
  device?: bigint,
): Promise<TarItem[] | null> {
  const reading = new TreeReading(maxBytes, device);
  return (await reading.add(top, name)) ? reading.items : null;
}

/** Describes a file of any type, without its content. */
export function itemOf({ stats }: OpenFile, name: string): TarItem {
  const [mode, uid, gid] = [Number(stats.mode) & 0o7777, Number(stats.uid), Number(stats.gid)];
  const entry = { name, type: typeOf(stats), mode, uid, gid, mtime: stats.mtime, linkname: null };
  return { entry, content: NO_CONTENT };
}

function typeOf(stats: OpenFile['stats']): string {
  if (stats.isFile()) return 'file';
  if (stats.isDirectory()) return 'directory';
  return stats.isSymbolicLink() ? 'symlink' : 'special';
}

/** Each method returns false as soon as the tree is too large. */
class TreeReading {
  readonly items: TarItem[] = [];
  readonly #device: bigint | undefined;
  #leftBytes: number;

  constructor(maxBytes: number, device: bigint | undefined) {
    this.#device = device;
    this.#leftBytes = maxBytes;
  }

  async add(file: OpenFile, name: string, linkname: string | null = null): Promise<boolean> {
    const isFile = file.stats.isFile();
    if (isFile && !this.#take(Number(file.stats.size))) return false;
    const entry = { ...itemOf(file, name).entry, linkname };
    this.items.push({ entry, content: isFile ? await readContent(file) : NO_CONTENT });
    return file.stats.isDirectory() ? this.#addEntries(file, name) : true;
  }

  async #addEntries({ handle, stats }: OpenFile, directory: string): Promise<boolean> {
    if (this.#device !== undefined && stats.dev !== this.#device)
      throw new AppError('conflict', `another file system is mounted at ${quote(directory)}`);
    const names: string[] = [];
    for await (const { name } of await opendir(pathIn(handle))) {
      // Linux does not limit the depth, so the paths of 2,000 empty files can take 500 MB.
      if (!this.#take(ENTRY_BYTES + directory.length + name.length)) return false;
      names.push(name);
    }
    for (const name of names.toSorted()) {
      const found = await openEntry(handle, name);
      if (found === null) throw new AppError('conflict', `${quote(name)} has vanished, or is not UTF-8`);
      await using file = found.handle;
      const linkname = found.stats.isSymbolicLink() ? await readlink(pathIn(handle, name)) : null;
      if (!(await this.add({ ...found, handle: file }, path.join(directory, name), linkname))) return false;
    }
    return true;
  }

  #take(bytes: number): boolean {
    this.#leftBytes -= bytes;
    return this.#leftBytes >= 0;
  }
}

/**
 * Writes what `readTree` has returned, durably. It replaces files and links, and adds to directories.
 * @param realPath where the first entry goes. Only its last name may be a link
 * @param root the root directory of the host, as a path in this process
 * @throws `invalid_argument` for an entry that belongs elsewhere; as `openDirectory`
 */
export async function writeTree(realPath: string, items: readonly TarItem[], root: string): Promise<void> {
  const stray = items.find(({ entry }) => !isWithin(destinationOf(realPath, entry), realPath));
  if (stray) throw new AppError('invalid_argument', `${quote(stray.entry.name)} is no part of ${realPath}`);
  for (const item of items) await writeItem(destinationOf(realPath, item.entry), item, root);
}

function destinationOf(realPath: string, { name }: TarEntry): string {
  return path.join(path.dirname(realPath), path.normalize(name));
}

/** Two results of `readTree` for one path. */
export interface TreeVersions {
  readonly present: readonly TarItem[];
  readonly wanted: readonly TarItem[];
}

/** Numbers of entries. */
export interface TreeChanges {
  readonly written: number;
  readonly deleted: number;
}

/**
 * Turns the present tree into the wanted one, durably. An entry that is the same in both keeps its inode. A
 * socket, a pipe or a device stays if its directory does. No file gets setuid or setgid back.
 * @throws as `writeTree`
 */
export async function replaceTree(
  realPath: string,
  { present, wanted }: TreeVersions,
  root: string,
): Promise<TreeChanges> {
  const wantedTypes = new Map(wanted.map(({ entry }) => [entry.name, entry.type]));
  const stays = ({ name, type }: TarEntry) =>
    wantedTypes.has(name) || (type === 'special' && wantedTypes.get(path.dirname(name)) === 'directory');
  const added = present.filter(({ entry }) => !stays(entry));
  for (const { entry } of added.toReversed()) await deleteEntry(destinationOf(realPath, entry), entry, root);
  const byName = new Map(present.map((item) => [item.entry.name, item]));
  const differing = wanted.filter((item) => !isSameItem(item, byName.get(item.entry.name)));
  await writeTree(realPath, differing.map(withoutSetuid), root);
  return { written: differing.length, deleted: added.length };
}

function isSameItem(one: TarItem, other: TarItem | undefined): boolean {
  const describe = ({ gid, linkname, mode, type, uid }: TarEntry) =>
    JSON.stringify([type, mode & 0o7777, uid, gid, linkname]);
  return (
    other !== undefined && describe(one.entry) === describe(other.entry) && one.content.equals(other.content)
  );
}

function withoutSetuid({ content, entry }: TarItem): TarItem {
  return { content, entry: entry.type === 'file' ? { ...entry, mode: entry.mode & 0o777 } : entry };
}

async function deleteEntry(realPath: string, { type }: TarEntry, root: string): Promise<void> {
  await using parent = await openDirectory(path.dirname(realPath), undefined, root);
  const remove = type === 'directory' ? rmdir : unlink;
  await unlessMissing(remove(pathIn(parent, path.basename(realPath))));
  await syncPath(pathIn(parent));
}

async function writeItem(realPath: string, { content, entry }: TarItem, root: string): Promise<void> {
  const { gid, linkname, mtime, type, uid } = entry;
  const rights = { mode: entry.mode & 0o7777, uid, gid };
  await using parent = await openDirectory(path.dirname(realPath), undefined, root);
  const target = pathIn(parent, path.basename(realPath));
  if (type === 'file') {
    await replaceFile(target, content, rights);
    await lutimes(target, mtime, mtime);
  } else if (type === 'symlink') {
    if ((await unlessMissing(lstat(target)))?.isDirectory()) await rmdir(target);
    else await removeUnlessDirectory(target);
    await symlink(linkname ?? '', target);
    await lchown(target, uid, gid);
    await syncPath(pathIn(parent));
  } else if (type === 'directory') {
    if ((await unlessMissing(lstat(target)))?.isDirectory() === false) await unlink(target);
    await using directory = await openDirectory(realPath, rights, root);
    await chown(pathIn(directory), uid, gid);
    await chmod(pathIn(directory), rights.mode);
  }
}

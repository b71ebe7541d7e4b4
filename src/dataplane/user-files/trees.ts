/** Reads and writes small directories through descriptors. No link in them is followed. */
import { chmod, chown, lchown, lstat, lutimes, opendir, readlink, symlink, unlink } from 'node:fs/promises';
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
 */
export async function readTree(top: OpenFile, name: string, maxBytes: number): Promise<TarItem[] | null> {
  const reading = new TreeReading(maxBytes);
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
  #leftBytes: number;

  constructor(maxBytes: number) {
    this.#leftBytes = maxBytes;
  }

  async add(file: OpenFile, name: string, linkname: string | null = null): Promise<boolean> {
    const isFile = file.stats.isFile();
    if (isFile && !this.#take(Number(file.stats.size))) return false;
    const entry = { ...itemOf(file, name).entry, linkname };
    this.items.push({ entry, content: isFile ? await readContent(file) : NO_CONTENT });
    return file.stats.isDirectory() ? this.#addEntries(file, name) : true;
  }

  async #addEntries({ handle }: OpenFile, directory: string): Promise<boolean> {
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
  const destinationOf = ({ name }: TarEntry) => path.join(path.dirname(realPath), path.normalize(name));
  const stray = items.find(({ entry }) => !isWithin(destinationOf(entry), realPath));
  if (stray) throw new AppError('invalid_argument', `${quote(stray.entry.name)} is no part of ${realPath}`);
  for (const item of items) await writeItem(destinationOf(item.entry), item, root);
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
    await removeUnlessDirectory(target);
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

/** The one form of a user's small files, and its reader, which follows no link. place.ts writes them. */
import { opendir, readlink } from 'node:fs/promises';
import path from 'node:path';
import type { TarItem } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import type { FileRights } from '../../lib/files.js';
import { quote } from '../../lib/text.js';
import { openEntry, type OpenFile, pathIn } from './open-path.js';
import { limited, readContent } from './saved-files.js';
import type { SavedFile } from './shapes.js';

/** A file, or a directory with all that is below it. */
export interface Tree {
  /** Only its last name may be a link. */
  readonly realPath: string;
  /** Names begin with the last one of the real path. None: nothing is there. */
  readonly items: readonly TarItem[];
  /** For its directory, if that is missing. By default, that gets the owner of its own parent. */
  readonly parent?: FileRights;
}

export interface TreeRules {
  readonly maxBytes: number;
  /** If it is given, a directory on any other one is a `conflict`. */
  readonly device?: bigint;
  /** Called for each file. */
  readonly advance?: () => void;
}

type Opened = 'all' | 'only directories';

/** What an entry takes besides its path and its content, as in a tar archive. So empty files count too. */
export const ENTRY_BYTES = 512;
const NO_CONTENT = Buffer.alloc(0);

export function treeOfFile({ copy, realPath }: Pick<SavedFile, 'copy' | 'realPath'>): Tree {
  if (copy === null) return { realPath, items: [] };
  const name = path.basename(realPath);
  const entry = { ...limited(copy), name, type: 'file', mtime: new Date(), linkname: null };
  const content = Buffer.from(copy.base64, 'base64');
  return { realPath, items: [{ entry, content }], parent: limited(copy.directory) };
}

/**
 * Returns a file, or a directory with all that is below it, in the order of their names. Null if they have
 * more than `maxBytes`. A socket, a pipe or a device has the type `special`.
 * @param name that of the first entry, with which all others begin
 */
export async function readTree(top: OpenFile, name: string, rules: TreeRules): Promise<TarItem[] | null> {
  // The names alone show that thousands of tiny files are too many, and each file costs several calls.
  if (top.stats.isDirectory() && !(await new TreeReading(rules, 'only directories').add(top, name)))
    return null;
  const reading = new TreeReading(rules, 'all');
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
  readonly #rules: TreeRules;
  readonly #opens: Opened;
  #leftBytes: number;

  constructor(rules: TreeRules, opens: Opened) {
    this.#rules = rules;
    this.#opens = opens;
    this.#leftBytes = rules.maxBytes;
  }

  async add(file: OpenFile, name: string, linkname: string | null = null): Promise<boolean> {
    this.#rules.advance?.();
    const isFile = file.stats.isFile();
    if (isFile && !this.#take(Number(file.stats.size))) return false;
    const entry = { ...itemOf(file, name).entry, linkname };
    this.items.push({ entry, content: isFile ? await readContent(file) : NO_CONTENT });
    return file.stats.isDirectory() ? this.#addEntries(file, name) : true;
  }

  async #addEntries({ handle, stats }: OpenFile, directory: string): Promise<boolean> {
    if (stats.dev !== (this.#rules.device ?? stats.dev))
      throw new AppError('conflict', `another file system is mounted at ${quote(directory)}`);
    const names: string[] = [];
    for await (const entry of await opendir(pathIn(handle))) {
      const { name } = entry;
      // Linux does not limit the depth, so the paths of 2,000 empty files can take 500 MB.
      if (!this.#take(ENTRY_BYTES + directory.length + name.length)) return false;
      if (this.#opens === 'all' || entry.isDirectory()) names.push(name);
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

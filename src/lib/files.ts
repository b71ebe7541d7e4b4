import { randomBytes } from 'node:crypto';
import { open, readdir, rename, rm, stat, unlink } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../errors.js';
import { failPoint } from './fail-points.js';
import { joinPaths } from './paths.js';
import { quote } from './text.js';

type Content = string | Buffer | Iterable<Buffer> | AsyncIterable<Buffer>;

export interface FileRights {
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/**
 * Replaces a file atomically: readers always find either the old content or the new one, even after a crash.
 * Resolves when the content and the directory entry are on disk. Content that comes in parts is written one
 * part at a time.
 * @param rights by default, only the user of this process can use the file
 */
export async function writeFileAtomic(file: string, content: Content, rights?: FileRights): Promise<void> {
  const temporary = `${file}.${randomBytes(4).toString('hex')}.tmp`;
  try {
    await writeAndSync(temporary, content, rights);
    await failPoint('before file rename');
    await rename(temporary, file);
    await failPoint('after file rename');
  } catch (reason) {
    await rm(temporary, { force: true });
    throw reason;
  }
  await syncPath(path.dirname(file));
}

/**
 * Returns the path of an entry of a directory. Use it for a name that comes from a record or from another
 * host.
 * @throws `invalid_argument` if the name would lead anywhere else
 */
export function childOf(directory: string, name: string): string {
  if (!['', '.', '..'].includes(name) && !name.includes('/')) return joinPaths(directory, name);
  throw new AppError('invalid_argument', `${quote(name)} is not a valid name for a file in ${directory}`);
}

/** Waits until the disk has the content of a file, or the names in a directory. */
export async function syncPath(file: string): Promise<void> {
  await using handle = await open(file, 'r');
  await handle.sync();
}

/** Removes a file or a directory, if it exists, so that it does not return after a power failure. */
export async function removeDurably(file: string): Promise<void> {
  await rm(file, { recursive: true, force: true });
  await unlessMissing(syncPath(path.dirname(file)));
}

async function writeAndSync(file: string, content: Content, rights?: FileRights) {
  await using handle = await open(file, 'wx', 0o600);
  await handle.writeFile(content);
  if (rights) {
    await handle.chown(rights.uid, rights.gid);
    await handle.chmod(rights.mode);
  }
  await handle.sync();
}

/**
 * Removes temporary files of a process that died in `writeFileAtomic`. Call it only if no other process
 * writes to this directory, because it would also remove the unfinished files of that process.
 */
export async function removeUnfinished(directory: string): Promise<void> {
  const names = await readdir(directory).catch(() => []);
  for (const name of names.filter(isUnfinished)) {
    await removeUnlessDirectory(path.join(directory, name));
  }
}

/** True for the name of a temporary file of `writeFileAtomic`. */
export function isUnfinished(name: string): boolean {
  return /\.[0-9a-f]{8}\.tmp$/.test(name);
}

/**
 * Removes a file if it exists, but leaves a directory: a container could replace that with a link while it is
 * being emptied.
 */
export async function removeUnlessDirectory(file: string): Promise<void> {
  await unlessMissing(unlink(file)).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code !== 'EISDIR') throw reason;
  });
}

/** True if the file exists. False if it does not, or if a parent directory cannot be read. */
export function exists(file: string): Promise<boolean> {
  return stat(file).then(
    () => true,
    () => false,
  );
}

const MISSING = new Set(['ENOENT', 'ENOTDIR']);

/**
 * Returns the result of a call on a file, or null if that file does not exist. Any other error stays an
 * error.
 */
export async function unlessMissing<T>(call: Promise<T>): Promise<T | null> {
  return call.catch((reason: unknown) => {
    if (MISSING.has((reason as NodeJS.ErrnoException).code ?? '')) return null;
    throw reason;
  });
}

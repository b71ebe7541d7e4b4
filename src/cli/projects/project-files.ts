/** Reads and restores the files of a Compose project. The command does that, because the plugin does not see the directories of users. */
import { constants } from 'node:fs';
import { mkdir, open, realpath, unlink } from 'node:fs/promises';
import path from 'node:path';
import type { SavedFile } from '../../admin/messages.js';
import { unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { exitCodes, Failure } from '../command.js';

/** Each manifest has a copy of all files, and the plugin reads all manifests of a project at once. */
const MAX_BYTES = 2 * 2 ** 20;

/**
 * Reads files, each once. A file that does not exist has no copy.
 * @throws Failure if one cannot be read, or if they are too large
 */
export async function readFiles(paths: readonly string[]): Promise<SavedFile[]> {
  const files: SavedFile[] = [];
  let leftBytes = MAX_BYTES;
  for (const file of new Set(paths)) {
    const copy = await unlessMissing(readCopy(file, leftBytes)).catch(explain(`cannot keep ${file}`));
    leftBytes -= Buffer.byteLength(copy?.base64 ?? '', 'base64');
    files.push({ path: file, copy });
  }
  return files;
}

async function readCopy(file: string, maxBytes: number): Promise<SavedFile['copy']> {
  const realPath = await realpath(file);
  // A pipe would block the open for ever.
  const handle = await open(realPath, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  try {
    const found = await handle.stat();
    // Such as `.env` as the directory of a Python environment, or `--env-file /dev/null`.
    if (!found.isFile()) return null;
    if (found.size > maxBytes)
      throw new Failure(exitCodes.failed, 'the files of the project have more than 2 MiB');
    const { mode, uid, gid } = found;
    return { realPath, base64: await handle.readFile('base64'), mode: mode & 0o777, uid, gid };
  } finally {
    await handle.close();
  }
}

/** What `restoreFiles` has done. */
export interface Restored {
  readonly changed: readonly string[];
  /** One line for each file that it could not restore. */
  readonly problems: readonly string[];
}

/** Gives each file its former content, owner and mode, and deletes those that did not exist. It continues after a failure. */
export async function restoreFiles(files: readonly SavedFile[]): Promise<Restored> {
  const changed: string[] = [];
  const problems: string[] = [];
  for (const file of files) {
    try {
      if (await restore(file)) changed.push(file.path);
    } catch (reason) {
      problems.push(`cannot restore ${file.path}: ${(reason as Error).message}`);
    }
  }
  return { changed, problems };
}

/** Returns false if the file is right already. */
async function restore({ path: file, copy }: SavedFile): Promise<boolean> {
  const now = await unlessMissing(readCopy(file, MAX_BYTES));
  if (now?.base64 === copy?.base64) return false;
  if (copy === null) {
    await unlink(file);
    return true;
  }
  // Root writes here, so a link that somebody has changed since must not lead it to another file.
  const realPath = await wouldBeRealPath(file);
  if (realPath !== copy.realPath)
    throw new Failure(
      exitCodes.failed,
      `a symbolic link has changed, and the file was ${copy.realPath}: restore the link`,
    );
  await mkdir(path.dirname(realPath), { recursive: true });
  await writeFileAtomic(realPath, Buffer.from(copy.base64, 'base64'), copy);
  return true;
}

/** Like `realpath`, also for a path whose last parts do not exist. */
async function wouldBeRealPath(file: string): Promise<string> {
  const found = await unlessMissing(realpath(file));
  return found ?? path.join(await wouldBeRealPath(path.dirname(file)), path.basename(file));
}

function explain(what: string): (reason: unknown) => never {
  return (reason) => {
    throw new Failure(exitCodes.failed, `${what}: ${(reason as Error).message}`, { cause: reason });
  };
}

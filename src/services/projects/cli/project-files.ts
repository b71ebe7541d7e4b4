/** Restores the files of a Compose project, on this host or through the plugin on the one that has them. */
import { constants, type Stats } from 'node:fs';
import {
  type FileHandle,
  lstat,
  mkdir,
  open,
  readlink,
  realpath,
  rmdir,
  stat,
  unlink,
} from 'node:fs/promises';
import path from 'node:path';
import { type FileRights, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import type { SavedFile } from '../manifest.js';
import type { AdminClient } from '../../../admin/client.js';
import { exitCodes, Failure } from '../../../cli/command.js';

/** No snapshot has a larger file. */
const MAX_BYTES = 2 * 2 ** 20;
const WRITE_TIMEOUT_MS = 120_000;

/** Reads a file of this host as the plugin does. One that does not exist has no copy. */
export async function readFile(file: string, maxBytes: number): Promise<SavedFile> {
  const copy = await unlessMissing(realpath(file).then((found) => readCopy(found, maxBytes)));
  return { path: file, realPath: await placeOf(file, copy), copy };
}

/**
 * Returns the path that a rollback writes. For a file that did not exist, it is the name itself: the rollback
 * must delete a new link, not its target.
 */
async function placeOf(file: string, copy: SavedFile['copy']): Promise<string> {
  if (copy !== null) return wouldBeRealPath(file);
  return path.join(await wouldBeRealPath(path.dirname(file)), path.basename(file));
}

async function readCopy(realPath: string, maxBytes: number): Promise<SavedFile['copy']> {
  // A pipe would block the open for ever.
  const handle = await open(realPath, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  try {
    const found = await handle.stat();
    // Such as `.env` as the directory of a Python environment, or `--env-file /dev/null`.
    if (!found.isFile()) return null;
    if (found.size > maxBytes)
      throw new Failure(exitCodes.failed, 'the files of the project have more than 2 MiB');
    const directory = rightsOf(await stat(path.dirname(realPath)));
    return { ...rightsOf(found), base64: await handle.readFile('base64'), directory };
  } finally {
    await handle.close();
  }
}

function rightsOf({ mode, uid, gid }: Stats): FileRights {
  return { mode: mode & 0o777, uid, gid };
}

export interface RestoredFiles {
  readonly changed: readonly string[];
  /** One line for each file that it could not restore. */
  readonly problems: readonly string[];
}

/**
 * Gives each file its former content, owner and mode, and deletes those that did not exist. It continues
 * after a failure.
 */
export async function restoreFiles(
  files: readonly SavedFile[],
  restoreOne = restore,
): Promise<RestoredFiles> {
  const changed: string[] = [];
  const problems: string[] = [];
  for (const file of files) {
    try {
      if (await restoreOne(file)) changed.push(file.path);
    } catch (reason) {
      problems.push(`cannot restore ${file.path}: ${(reason as Error).message}`);
    }
  }
  return { changed, problems };
}

/** Like `restoreFiles`, on another host. */
export async function restoreFilesOn(home: AdminClient, files: readonly SavedFile[]): Promise<RestoredFiles> {
  const request = {
    source: { directory: '', files: [], envFiles: [] },
    mounted: [],
    more: files.map((file) => file.path),
  };
  const present = await home.post('/v1/projects/read-files', request, WRITE_TIMEOUT_MS);
  return restoreFiles(files, async (file) => {
    const now = present.files.find((one) => one.path === file.path);
    if (now && now.copy?.base64 === file.copy?.base64) return false;
    await home.post('/v1/projects/write-file', { file }, WRITE_TIMEOUT_MS);
    return true;
  });
}

/**
 * Returns false if the file is right already. Root writes here, so a link that has changed must not lead it
 * to another file.
 */
async function restore({ path: file, realPath, copy }: SavedFile): Promise<boolean> {
  const now = await readFile(file, MAX_BYTES);
  if (now.copy?.base64 === copy?.base64) return false;
  if ((await placeOf(file, copy)) !== realPath) throw changedLinkError(realPath);
  await using directory = await openDirectory(path.dirname(realPath), copy?.directory);
  const target = pathIn(directory, path.basename(realPath));
  if (copy === null) {
    await unlink(target);
    return true;
  }
  // Docker creates an empty directory where a container mounts a file that is missing.
  if ((await unlessMissing(lstat(target)))?.isDirectory()) await rmdir(target);
  await writeFileAtomic(target, Buffer.from(copy.base64, 'base64'), copy);
  return true;
}

/**
 * Opens a directory whose path has no links. Creates it if it is missing, with these rights or with those of
 * its parent.
 */
export async function openDirectory(realPath: string, rights?: FileRights): Promise<FileHandle> {
  const flags = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW;
  const found = await unlessMissing(open(realPath, flags));
  if (found !== null) {
    if ((await readlink(pathIn(found))) === realPath) return found;
    await found.close();
    throw changedLinkError(realPath);
  }
  await using parent = await openDirectory(path.dirname(realPath));
  const { mode, uid, gid } = rights ?? { ...rightsOf(await parent.stat()), mode: 0o755 };
  const name = pathIn(parent, path.basename(realPath));
  await mkdir(name, mode);
  await using created = await open(name, flags);
  await created.chown(uid, gid);
  await created.chmod(mode);
  return await open(name, flags);
}

/** Returns a path that stays in an open directory, even if somebody replaces that directory with a link. */
export function pathIn(directory: FileHandle, name = ''): string {
  return path.join(`/proc/self/fd/${String(directory.fd)}`, name);
}

function changedLinkError(realPath: string): Failure {
  return new Failure(
    exitCodes.failed,
    `a symbolic link has changed, and the path was ${realPath}: restore the link`,
  );
}

/** Like `realpath`, also for a path whose last parts do not exist. */
export async function wouldBeRealPath(file: string): Promise<string> {
  const found = await unlessMissing(realpath(file));
  return found ?? path.join(await wouldBeRealPath(path.dirname(file)), path.basename(file));
}

/** Reads single files, and opens directories, through descriptors. The command uses this module too. */
import { type BigIntStats, constants } from 'node:fs';
import { type FileHandle, mkdir, open } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { type FileRights, syncPath } from '../../lib/files.js';
import { plain } from '../../lib/text.js';
import { O_PATH } from '../../lib/untrusted-files.js';
import { openEntry, type OpenFile, openPath, pathIn, type PathRules, realPathOf } from './open-path.js';
import type { SavedFile } from './shapes.js';

/**
 * Takes the real path, the owner and the content from one open file. Anything but a regular file has no copy,
 * such as `.env` as the directory of a Python environment. Returns null if the file is too large.
 * @throws as `openPath`
 */
export async function readSavedFile(
  file: string,
  maxBytes: number,
  rules: PathRules,
): Promise<SavedFile | null> {
  await using opened = await openPath(file, rules);
  const { found, realPath } = opened;
  if (!found?.stats.isFile()) return { path: file, realPath: await realNameOf(file, rules), copy: null };
  if (found.stats.size > maxBytes) return null;
  const base64 = (await readContent(found)).toString('base64');
  return {
    path: file,
    realPath,
    copy: { ...rightsOf(found.stats), base64, directory: rightsOf(found.directory) },
  };
}

/**
 * Like `realPathOf`, but does not follow the last name. For a file that did not exist, a rollback must delete
 * a new link, not its target.
 */
export async function realNameOf(file: string, rules: PathRules): Promise<string> {
  return path.join(await realPathOf(path.dirname(file), rules), path.basename(file));
}

/** Reads a regular file, and no more than it had when it was opened. */
export async function readContent({ handle, stats }: OpenFile): Promise<Buffer> {
  // A container can hold a lease on its file, for which a blocking open would wait.
  await using readable = await open(pathIn(handle), constants.O_RDONLY | constants.O_NONBLOCK);
  const content = Buffer.alloc(Number(stats.size));
  let length = 0;
  while (length < content.length) {
    const { bytesRead } = await readable.read(content, length, content.length - length);
    if (bytesRead === 0) break;
    length += bytesRead;
  }
  return content.subarray(0, length);
}

/**
 * Opens a directory whose path has no links, for `pathIn`. Creates it if it is missing, with these rights or
 * with the owner of its parent.
 * @param root the root directory of the host, as a path in this process
 * @throws `conflict` if a link is in the path now
 */
export async function openDirectory(realPath: string, rights?: FileRights, root = '/'): Promise<FileHandle> {
  if (realPath === '/') return open(`${root}/`, O_PATH);
  await using parent = await openDirectory(path.dirname(realPath), undefined, root);
  const found = await openEntry(parent, path.basename(realPath));
  if (found?.stats.isDirectory()) return found.handle;
  await found?.handle.close();
  if (found?.stats.isSymbolicLink()) throw changedLinkError(realPath);
  const { mode, uid, gid } = rights ?? { ...rightsOf(await parent.stat({ bigint: true })), mode: 0o755 };
  const name = pathIn(parent, path.basename(realPath));
  await mkdir(name, mode);
  await using created = await open(name, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW);
  await created.chown(uid, gid);
  await created.chmod(mode);
  await syncPath(pathIn(parent));
  return await open(pathIn(created), O_PATH);
}

export function changedLinkError(realPath: string): AppError {
  const text = `a symbolic link has changed, and the path was ${plain(realPath)}: restore the link`;
  return new AppError('conflict', text);
}

/** Drops setuid and the like. */
export function limited({ mode, uid, gid }: FileRights): FileRights {
  return { mode: mode & 0o777, uid, gid };
}

function rightsOf({ mode, uid, gid }: BigIntStats): FileRights {
  return limited({ mode: Number(mode), uid: Number(uid), gid: Number(gid) });
}

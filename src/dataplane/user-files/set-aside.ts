/** Keeps what a user has at a path under another name, beside it. */
import { type FileHandle, lstat, readdir, rename, rmdir } from 'node:fs/promises';
import { unlessMissing } from '../../lib/files.js';
import { nameByTime } from '../../lib/snapshot-names.js';
import { pathIn } from './open-path.js';

/** Frees a name in a directory. An empty directory is not worth keeping. */
export async function setAside(parent: FileHandle, name: string, time: Date): Promise<void> {
  const target = pathIn(parent, name);
  if (await isEmptyDirectory(target)) await rmdir(target);
  if (!(await hasEntry(target))) return;
  await rename(target, pathIn(parent, keptNameOf(name, time, await readdir(pathIn(parent)))));
}

export function keptNameOf(name: string, time: Date, taken: readonly string[] = []): string {
  return nameByTime(time, new Set(taken), `${name}.before-restore-`);
}

export async function isEmptyDirectory(file: string): Promise<boolean> {
  return (await unlessMissing(lstat(file)))?.isDirectory() === true && (await readdir(file)).length === 0;
}

/** True also for a link that leads nowhere. A disk that fails is an error, because the name may be taken. */
export async function hasEntry(file: string): Promise<boolean> {
  return (await unlessMissing(lstat(file))) !== null;
}

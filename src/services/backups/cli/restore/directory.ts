/** Prepares the directory of `backup restore --to`. */
import { lstat, mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { unlessMissing } from '../../../../lib/files.js';
import { exitCodes, Failure } from '../../../../cli/command.js';

/**
 * Creates the empty directory for the files of a volume, in a parent that only this user can enter. The
 * backup decides on the rights of the directory itself, and it can contain devices and setuid programs.
 * @throws Failure if others can enter the parent, or if the directory has files
 */
export async function prepareDirectory(directory: string): Promise<void> {
  const parent = path.dirname(directory);
  if ((await unlessMissing(lstat(parent))) === null) {
    await mkdir(path.dirname(parent), { recursive: true });
    await mkdir(parent, 0o700);
  }
  await rejectOpenParent(directory);
  const found = await unlessMissing(lstat(directory));
  if (found === null) await mkdir(directory, 0o700);
  else if (!found.isDirectory() || (await readdir(directory)).length > 0)
    throw new Failure(exitCodes.failed, `${directory} is not empty: remove it, or name another directory`);
}

/**
 * Changes nothing, so it can come before the plan.
 * @throws Failure if the parent exists, and others can enter it
 */
export async function rejectOpenParent(directory: string): Promise<void> {
  const parent = path.dirname(directory);
  const found = await unlessMissing(lstat(parent));
  if (found === null || ((found.mode & 0o077) === 0 && found.uid === process.getuid?.())) return;
  throw new Failure(
    exitCodes.failed,
    `other users can enter ${parent}: name a new directory, such as ${path.join(parent, 'restored')}`,
  );
}

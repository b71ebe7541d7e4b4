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
  const { mode, uid } = await lstat(parent);
  if ((mode & 0o077) !== 0 || uid !== process.getuid?.())
    throw new Failure(
      exitCodes.failed,
      `other users can enter ${parent}: name a new directory, such as ${path.join(parent, 'restored')}`,
    );
  const found = await unlessMissing(lstat(directory));
  if (found === null) await mkdir(directory, 0o700);
  else if (!found.isDirectory() || (await readdir(directory)).length > 0)
    throw new Failure(exitCodes.failed, `${directory} is not empty: remove it, or name another directory`);
}

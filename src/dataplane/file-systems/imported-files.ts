/**
 * Gives an imported file system the layout of a volume: its files move from its root into the directory that
 * containers get (data-directory.ts). Only names change. A mark in the file system says that this is done, so
 * it also holds for snapshots and clones.
 */
import { chmod, chown, lstat, mkdir, open, readdir, rename } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { unlessMissing } from '../../lib/files.js';
import { DATA_DIRECTORY } from '../mounts/mountpoints.js';
import { BALLOON } from './balloon.js';

const UNFINISHED = '.openebs-importing';
const MARK = '.openebs-imported';
const STAYING = new Set(['lost+found', UNFINISHED]);

/**
 * Moves the files, or finishes an interrupted attempt. A file system that was a volume before only gets the
 * mark.
 * @throws `unavailable`
 */
export async function gatherImportedFiles(root: string): Promise<void> {
  try {
    // latin1 keeps names that are not UTF-8.
    const names = await readdir(root, 'latin1');
    const wasVolume = names.includes(BALLOON) && names.includes(DATA_DIRECTORY);
    const isBegun = names.includes(UNFINISHED);
    const files = names.filter((name) => !STAYING.has(name));
    const mustGather = !names.includes(MARK) && (isBegun || !wasVolume);
    if (mustGather) await gather(root, files);
    // The balloon alone does not prove the import, because it may be deleted. A full file system gets the
    // mark at a later mount.
    else if (!names.includes(MARK)) await mark(root).catch(() => undefined);
    if (!mustGather && !isBegun) return;
    // The container that extends a file system has no capability to open a private directory.
    await chmod(root, 0o755);
    await rename(path.join(root, UNFINISHED), path.join(root, DATA_DIRECTORY));
    await sync(root);
  } catch (reason) {
    throw AppError.from(
      reason,
      'unavailable',
      `cannot move the files of the imported image into its directory "${DATA_DIRECTORY}"`,
    );
  }
}

/**
 * True if the files have not moved yet. The directory `data` proves nothing, because the image may contain
 * one itself.
 */
export async function awaitsGathering(root: string): Promise<boolean> {
  // Each mount makes the balloon, so usually nothing else has to be read.
  const has = async (name: string) => (await unlessMissing(lstat(path.join(root, name)))) !== null;
  return !(await has(BALLOON)) && !(await has(MARK));
}

/** Lists the files that `gatherImportedFiles` could not move. */
export async function findUnmovedFiles(root: string): Promise<string[]> {
  const own = [...STAYING, MARK, BALLOON, DATA_DIRECTORY];
  return (await readdir(root)).filter((name) => !own.includes(name));
}

async function gather(root: string, names: readonly string[]): Promise<void> {
  const unfinished = path.join(root, UNFINISHED);
  const { uid, gid, mode } = await lstat(root);
  await mkdir(unfinished, { recursive: true });
  // With a link, the files would be moved out of the volume.
  if (!(await lstat(unfinished)).isDirectory())
    throw new AppError('unavailable', `${UNFINISHED} is not a directory`);
  await chown(unfinished, uid, gid);
  await chmod(unfinished, mode & 0o7777);
  const inside = (directory: string, name: string) =>
    Buffer.concat([Buffer.from(`${directory}/`), Buffer.from(name, 'latin1')]);
  for (const name of names) {
    await rename(inside(root, name), inside(unfinished, name)).catch((reason: unknown) => {
      // An immutable file cannot move, and must not keep the volume from being mounted.
      if ((reason as NodeJS.ErrnoException).code !== 'EPERM') throw reason;
    });
    await failPoint('after imported file was moved');
  }
  await sync(unfinished);
  await sync(root);
  await mark(root);
}

async function mark(root: string): Promise<void> {
  await (await open(path.join(root, MARK), 'wx', 0o600)).close();
  await sync(root);
}

async function sync(directory: string): Promise<void> {
  const handle = await open(directory, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

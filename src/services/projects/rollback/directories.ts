/** The part of a rollback that restores small directories (places/small-directories.ts). */
import type { Ctx } from '../../../context.js';
import { readEntries, type TarItem } from '../../../docker/tar.js';
import { AppError } from '../../../errors.js';
import { count } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import { findPlaces } from '../snapshots/draft.js';
import type { ProjectObjects } from '../model/definition.js';
import {
  existingDirectories,
  type Manifest,
  type RollbackStates,
  type SavedDirectory,
} from '../model/manifest.js';
import { copySmallDirectories, type DirectoryCopies } from '../places/small-directories.js';

/**
 * A rollback replaces only what it can keep. Returns the directories that it would leave as they are, each
 * with the reason.
 */
export async function findUnrestorable(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  objects: ProjectObjects,
): Promise<DirectoryCopies['refusals']> {
  const directories = existingDirectories(target);
  if (directories.length === 0) return new Map();
  return (await copyAgain(ctx, deps, { ...target, directories }, objects)).refusals;
}

/**
 * Saves the directories of the kept snapshot again, because the containers have written until their stop.
 * @throws `conflict` if one can no longer be copied
 */
export async function keepDirectories(ctx: Ctx, deps: ProjectDeps, kept: Manifest): Promise<void> {
  const { directories = [] } = kept;
  if (directories.length === 0) return;
  const { copies, refusals } = await copyAgain(ctx, deps, kept, kept);
  const [refusal] = describeRefusals(directories, refusals);
  if (refusal !== undefined) throw new AppError('conflict', `${refusal}: repeat the command`);
  await deps.store.save({ ...kept, directories: copies.filter((copy) => findSame(directories, copy)) });
}

async function copyAgain(
  ctx: Ctx,
  deps: ProjectDeps,
  { deployment, directories, project }: Manifest,
  objects: ProjectObjects,
): Promise<DirectoryCopies> {
  const places = await findPlaces(ctx, deps, { project, deployment, objects });
  return copySmallDirectories(ctx, deps, { project, deployment, places }, directories);
}

export function describeRefusals(
  wanted: readonly SavedDirectory[],
  refusals: ReadonlyMap<string, string>,
): string[] {
  return [...refusals]
    .filter(([refused]) => wanted.some(({ path }) => path === refused))
    .map(([path, reason]) => `the rollback cannot keep the newer files of ${path}, because ${reason}`);
}

/**
 * Gives each directory the entries of the snapshot, with their owners and modes, and deletes the others. It
 * can be repeated.
 * @returns a remark for each directory that it has changed or skipped
 */
export async function restoreDirectories(
  ctx: Ctx,
  { userDisk }: ProjectDeps,
  { kept, target }: RollbackStates,
): Promise<string[]> {
  const remarks: string[] = [];
  for (const directory of existingDirectories(target)) {
    const { path, realPath } = directory;
    const newer = findSame(kept.directories ?? [], directory);
    if (newer === undefined) {
      remarks.push(`not rolled back: ${path}, because its newer files cannot be kept`);
      continue;
    }
    const tree = { realPath, items: await itemsOf(directory) };
    const { deleted, outcome, written } = await userDisk.place(ctx, tree, { saved: await itemsOf(newer) });
    if (outcome === 'kept')
      remarks.push(`not rolled back: ${path}, because it has changed while the containers were stopped`);
    const deletions = deleted > 0 ? `, and deleted ${count(deleted, 'newer file')} in it` : '';
    if (deleted + written > 0) remarks.push(`rolled back ${path}${deletions}`);
  }
  return remarks;
}

function findSame(
  directories: readonly SavedDirectory[],
  { path, realPath }: SavedDirectory,
): SavedDirectory | undefined {
  return directories.find((one) => one.path === path && one.realPath === realPath);
}

async function itemsOf({ archive }: SavedDirectory): Promise<TarItem[]> {
  return archive === null ? [] : readEntries(Buffer.from(archive, 'base64'));
}

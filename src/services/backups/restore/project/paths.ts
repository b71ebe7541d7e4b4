/**
 * Mounts restored volumes at their paths, so that the unchanged Compose files find the data. Each function
 * can be repeated.
 *
 * INVARIANTS
 * - A path without files has its guard before the Compose files are written, and keeps it after a failure.
 *   So no application starts anew there.
 * - The files at a path stay until its volume is complete. They are then kept beside it, never hidden.
 */
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { limited, openDirectory } from '../../../../dataplane/user-files/saved-files.js';
import { hasEntry, isEmptyDirectory, setAside } from '../../../../dataplane/user-files/set-aside.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { few } from '../../../../lib/text.js';
import { isUnavailable } from '../../../../volumes/records/liveness.js';
import type { BackupDeps } from '../../deps.js';
import type { ListedPath } from '../restore-requests.js';
import { rejectIfUsed } from './directories.js';
import { rejectIfUnmounted } from './mountpoints.js';
import type { AgreedPath, Outcome, ProjectRestore } from './request.js';
import { isDisk, keptIn } from './staging.js';

/** What keeps a volume from a path of this host. */
export interface PathCheck {
  /** Why nothing can be mounted there, as a clause. */
  readonly blocker: string | null;
  /** The name of another host that has mounted the volume. */
  readonly otherHost: string | null;
}

export function listedPathsOf({ pathMounts, records }: BackupDeps): ListedPath[] {
  return pathMounts.all().map((one) => ({
    volume: one.volume,
    path: one.path,
    isCurrent: records.readableVolume(one.volume)?.id === one.id,
  }));
}

/** For the plan. It changes nothing. */
export async function checkPath(
  ctx: Ctx,
  { liveness, node, pathMounts, records }: BackupDeps,
  { target, volume }: { readonly target: string; readonly volume: string },
): Promise<PathCheck> {
  const isListed = pathMounts.all().some((one) => one.volume === volume && one.path === target);
  const record = records.readableVolume(volume);
  const user = (record && records.usedBy(record)) ?? node;
  return {
    blocker: isListed ? null : await pathMounts.blockerOf(ctx, target),
    otherHost:
      user === node || !records.isOfCluster(user) || isUnavailable(liveness, user)
        ? null
        : records.nodeName(user),
  };
}

/** Makes the guard of a path that is missing or empty. */
export async function guardIfFree(
  ctx: Ctx,
  { pathMounts, userDisk }: BackupDeps,
  { mountpoints }: ProjectRestore,
  { parents, target }: AgreedPath,
): Promise<void> {
  await rejectIfUnmounted(ctx, userDisk, mountpoints, path.dirname(target));
  const isFree = await userDisk.access(ctx, 'restore', target, async ({ root }) => {
    for (const one of parents) await (await openDirectory(one.target, limited(one.rights), root)).close();
    // The file system of a volume that has failed answers with errors.
    return !(await isTaken(path.join(root, target)).catch(() => true));
  });
  if (isFree) await pathMounts.guard(ctx, target);
}

/** The volume must be complete. */
export async function mountAtPath(
  ctx: Ctx,
  deps: BackupDeps,
  restore: ProjectRestore,
  agreed: AgreedPath & { readonly volume: string },
): Promise<Outcome> {
  const { pathMounts, records } = deps;
  const { named, project, target, volume } = agreed;
  const record = await records.fetch(ctx, volume);
  if (record === null)
    throw new AppError('not_found', `somebody has removed volume ${volume}: repeat the command`);
  const listed = pathMounts.all().find((one) => one.volume === volume);
  if (listed && (listed.id !== record.id || listed.path !== target)) await pathMounts.remove(ctx, volume);

  await guardIfFree(ctx, deps, restore, agreed);
  const kept = await setFilesAside(ctx, deps, restore, agreed);
  const keptNote = kept.length > 0 ? `; the former files are kept in ${few(kept)}` : '';
  try {
    await failPoint('before a restored volume gets its path');
    await pathMounts.add(ctx, { volume, id: record.id, project, path: target, named });
    await pathMounts.mount(ctx, [volume]);
  } catch (cause) {
    const { code, message } = AppError.from(cause);
    throw kept.length > 0 ? new AppError(code, message + keptNote, { cause }) : cause;
  }
  return { notes: [`mounted volume ${volume} at ${target}${keptNote}`] };
}

/** Returns the paths of what this operation has set aside there, also in an earlier attempt. */
async function setFilesAside(
  ctx: Ctx,
  deps: BackupDeps,
  { agreedAt }: ProjectRestore,
  { project, target }: AgreedPath,
): Promise<string[]> {
  const { userDisk } = deps;
  const hasOwnFiles = await userDisk.access(ctx, 'restore', target, async ({ root }) => {
    const live = path.join(root, target);
    return !(await isDisk(live)) && (await isTaken(live));
  });
  if (hasOwnFiles) await rejectIfUsed(ctx, deps, project, [target]);
  return userDisk.access(ctx, 'restore', target, async ({ root }) => {
    await using parent = await openDirectory(path.dirname(target), undefined, root);
    if (hasOwnFiles) await setAside(parent, path.basename(target), new Date(agreedAt));
    return await keptIn(parent, { agreedAt, target });
  });
}

async function isTaken(file: string): Promise<boolean> {
  return (await hasEntry(file)) && !(await isEmptyDirectory(file));
}

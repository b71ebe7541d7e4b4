/** After a boot, a disk can be late or missing. A restore must not fill the directory that it would hide. */
import { lstat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import type { HostDisk } from '../../../../dataplane/user-files/disk.js';
import { AppError } from '../../../../errors.js';
import { isWithin } from '../../../../lib/paths.js';
import { isDisk } from './staging.js';

/** For the command: returns the mountpoints on the way to these absolute paths, except `/`. */
export async function findMountpoints(targets: readonly string[]): Promise<string[]> {
  const found = new Set<string>();
  for (const target of targets)
    for (let one = target; one !== '/'; one = path.dirname(one))
      if ((await isDisk(one)) && (await lstat(one)).isDirectory()) found.add(one);
  return [...found];
}

/** @throws `unavailable` if one of the mountpoints on the way to the target has no disk now */
export async function rejectIfUnmounted(
  ctx: Ctx,
  disk: HostDisk,
  mountpoints: readonly string[],
  target: string,
): Promise<void> {
  for (const mountpoint of mountpoints.filter((one) => isWithin(target, one))) {
    const isMounted = await disk.access(ctx, 'find', mountpoint, ({ root }) =>
      isDisk(path.join(root, mountpoint)),
    );
    if (!isMounted)
      throw new AppError('unavailable', `the disk at ${mountpoint} is no longer mounted: mount it`);
  }
}

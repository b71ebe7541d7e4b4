/**
 * The directories on which the plugin mounts volumes.
 *
 * Users can take the `Mountpoint` of a volume, or a directory below it, for a bind mount. Docker does not mount the volume for
 * such a container. If the path is missing, it creates it, and the container writes to the disk of the host. So each mountpoint
 * contains a broken link in place of the volume's directory: while the volume is not mounted on top of it, that start fails.
 */
import { mkdir, readdir, rmdir, symlink, unlink } from 'node:fs/promises';
import path from 'node:path';
import type { HostPaths } from '../host-paths.js';
import { readMounts } from './mount-info.js';

/** The directory of a volume's file system that containers get. */
export const DATA_DIRECTORY = 'data';

/** Idempotent. The link stays until the volume is removed. */
export async function makeMountpoint(mountpoint: string): Promise<void> {
  await mkdir(mountpoint, { recursive: true, mode: 0o700 });
  // Usually it exists already. A mount must not fail for it.
  await symlink('the-volume-is-not-mounted', path.join(mountpoint, DATA_DIRECTORY)).catch(() => undefined);
}

/**
 * Removes the mountpoints of volumes that no longer exist. Keeps those that are mounted or contain files.
 * @param isOrphaned true for a volume ID whose mountpoint is not needed any more
 */
export async function removeLeftoverMountpoints(
  { mountpoint }: Pick<HostPaths, 'mountpoint'>,
  isOrphaned: (volumeId: string) => boolean,
): Promise<void> {
  const names = await readdir(path.dirname(mountpoint('any'))).catch(() => []);
  const orphaned = names.filter(isOrphaned).map((name) => mountpoint(name));
  if (orphaned.length === 0) return;
  const mounted = new Set((await readMounts()).map((entry) => entry.mountpoint));
  for (const directory of orphaned.filter((one) => !mounted.has(one))) {
    await unlink(path.join(directory, DATA_DIRECTORY)).catch(() => undefined);
    await rmdir(directory).catch(() => undefined);
  }
}

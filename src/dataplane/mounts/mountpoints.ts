/**
 * The directories on which the plugin mounts volumes.
 *
 * Users can take the `Mountpoint` of a volume, or a directory below it, for a bind mount. Docker does not
 * mount the volume for such a container. If the path is missing, it creates it, and the container writes to
 * the disk of the host. So each mountpoint contains a broken link in place of the volume's directory: while
 * the volume is not mounted on top of it, that start fails.
 */
import { lstat, mkdir, readdir, rmdir, symlink, unlink } from 'node:fs/promises';
import path from 'node:path';
import type { HostPaths } from '../host-paths.js';
import { readMounts } from '../../lib/mount-info.js';

/** The directory of a volume's file system that containers get. */
export const DATA_DIRECTORY = 'data';

/**
 * Where the file system of one volume is mounted. Each path ends with the ID of the volume.
 *
 * Docker follows links in the path that it gets, at any time after the answer. Another host can make `data` a
 * link, also on the device of a mounted file system. So a file system appears at its mountpoint only while
 * `data` is pinned.
 */
export interface MountPaths {
  /** Docker gets `data` below it. */
  readonly mountpoint: string;
  /** Has the file system until it is checked. */
  readonly staging: string;
  /** A bind mount of `data`. While it exists, the kernel does not look that name up on the device again. */
  readonly pin: string;
}

export function mountPathsOf(mountpoint: string): MountPaths {
  const below = (folder: string) => path.join(path.dirname(mountpoint), folder, path.basename(mountpoint));
  return { mountpoint, staging: below('staging'), pin: below('pinned') };
}

/** Creates a mountpoint with its link, unless they exist. The link stays until the volume is removed. */
export async function makeMountpoint(mountpoint: string): Promise<void> {
  await mkdir(mountpoint, { recursive: true, mode: 0o700 });
  const data = path.join(mountpoint, DATA_DIRECTORY);
  // Docker has created it while the link was missing. If it has files, it stays: see
  // `findWrittenMountpoints`.
  if (await isDirectoryOfHost(data)) await rmdir(data).catch(() => undefined);
  // The link usually exists already. A mount must not fail because of it.
  await symlink('the-volume-is-not-mounted', data).catch(() => undefined);
}

/** Returns true if this is a directory on the host's disk. That of a mounted volume is on another device. */
async function isDirectoryOfHost(data: string): Promise<boolean> {
  try {
    const [found, root] = await Promise.all([lstat(data), lstat(path.join(data, '../..'))]);
    return found.isDirectory() && found.dev === root.dev;
  } catch {
    return false;
  }
}

/**
 * Finds directories that have replaced the link, and into which containers have written. Skips mounted
 * volumes, because the mount hides such a directory.
 */
export async function findWrittenMountpoints({
  mountpoint,
}: Pick<HostPaths, 'mountpoint'>): Promise<string[]> {
  const names = await readdir(path.dirname(mountpoint('any'))).catch(() => []);
  if (names.length === 0) return [];
  // The file system of a mounted volume may not answer.
  const mounted = new Set((await readMounts()).map((entry) => entry.mountpoint));
  const written: string[] = [];
  for (const directory of names.map((name) => mountpoint(name)).filter((one) => !mounted.has(one))) {
    const data = path.join(directory, DATA_DIRECTORY);
    if ((await isDirectoryOfHost(data)) && (await readdir(data).catch(() => [])).length > 0)
      written.push(data);
  }
  return written;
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
    // A reboot leaves the pin and staging directories behind.
    const { pin, staging } = mountPathsOf(directory);
    for (const one of [pin, staging, directory]) await rmdir(one).catch(() => undefined);
  }
}

/** Finds, measures and checks the directories of file pools. Each usually has a disk of its own. */
import { lstat, readdir, realpath, stat, statfs } from 'node:fs/promises';
import { AppError } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';
import { onDisk } from '../../../lib/on-disk.js';
import { FreshCalls } from '../../../lib/shared-calls.js';
import { formatSize } from '../../../lib/size.js';
import { findLinkProblem, type HostPaths } from '../../host-paths.js';
import { readMounts } from '../../../lib/mount-info.js';
import { ext4BlocksForRoot } from '../../sysfs.js';
import { type PoolSpace, type PoolDisk, type ReportedPool, reserveOf } from '../pool-space.js';
import { listSources } from './disks/sources.js';
import { growthDiskOf, growthOf } from './growing-images.js';
import { backingDirectory } from './layout.js';
import { claimedBytesOn } from './ledger.js';

/**
 * Runs a call to a pool, with a time limit. Use it for each such call: other pools still work if the disk of
 * one does not answer.
 */
export function onPool<T>(pool: string, operation: (advance: () => void) => Promise<T>): Promise<T> {
  return onDisk(`pool ${pool}`, operation);
}

/** Like `onPool`, but explains the errors of Node.js. */
export function readFromPool<T>(pool: string, read: (advance: () => void) => Promise<T>): Promise<T> {
  return onPool(pool, read).catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
}

/**
 * Identifies a file until the next boot: the numbers of its device and its inode. Copies of a whole disk have
 * the same inode numbers. Null: there is no such file.
 */
export async function identify(file: string): Promise<string | null> {
  const found = await lstat(file, { bigint: true }).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw AppError.from(reason, 'unavailable', `cannot check the backing file ${file}`);
  });
  // Node.js reports large inode numbers as negative.
  return found && `${String(found.dev)}:${String(BigInt.asUintN(64, found.ino))}`;
}

/** Lists the pools without accessing their disks. Never rejects. */
export function readPoolNames(paths: HostPaths): Promise<string[]> {
  return readdir(paths.view(paths.pools)).catch(() => []);
}

/** Returns the space of each pool of this host. Skips pools that cannot be read now. */
export async function readPools(paths: HostPaths): Promise<Record<string, ReportedPool>> {
  const entries = await readdir(paths.view(paths.pools), { withFileTypes: true });
  const fixed = (await listSources(paths)).filter(({ isGrowing, kind }) => kind === 'image' && !isGrowing);
  const read = async (name: string): Promise<[string, ReportedPool]> => {
    await paths.awaitMounts(paths.pool(name));
    const { id, rootFreeBytes: _, growthBytes, ...space } = await diskOf(paths, name);
    if (fixed.some(({ pool }) => pool === name)) return [name, { ...space, disk: id, isFixedImage: true }];
    if (growthBytes === undefined) return [name, { ...space, disk: id }];
    const disk = await onPool(name, () => growthDiskOf(paths.view(paths.pool(name))));
    return [name, { ...space, disk: id, growth: { bytes: growthBytes, disk: disk ?? id } }];
  };
  const pools = entries
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => read(name).catch(() => null));
  return Object.fromEntries((await Promise.all(pools)).filter((pool) => pool !== null));
}

/**
 * Returns the pool of this host that stores the volume.
 * @throws `unavailable` if a pool that may store it does not answer
 */
export async function findPool(paths: HostPaths, volumeId: string): Promise<string | undefined> {
  const pools = (await unlessMissing(readdir(paths.view(paths.pools)))) ?? [];
  const absent = new Error(`no pool of this host has data of volume ${volumeId}`);
  const search = async (pool: string) => {
    const directory = paths.view(backingDirectory(paths, { pool, volumeId }));
    if (await onPool(pool, () => unlessMissing(stat(directory)))) return pool;
    throw absent;
  };
  return Promise.any(pools.map(search)).catch((reason: unknown) => {
    const errors: readonly unknown[] = (reason as AggregateError).errors;
    const failure = errors.find((error) => error !== absent);
    if (failure === undefined) return undefined;
    throw AppError.from(failure);
  });
}

/** The type that statfs(2) reports for ext4. */
export const EXT4_MAGIC = 0xef53;
/** The type that statfs(2) reports for xfs. */
export const XFS_MAGIC = 0x58465342;
/** The type that statfs(2) reports for btrfs. */
export const BTRFS_MAGIC = 0x9123683e;

/** By the directory of a pool. */
const measurements = new FreshCalls<PoolDisk>();

/**
 * Measures the disk of a pool.
 * @throws the error of Node.js if the pool cannot be read
 */
export async function diskOf(paths: HostPaths, pool: string): Promise<PoolDisk> {
  const directory = paths.view(paths.pool(pool));
  return measurements.run(directory, () => measureDisk(pool, directory));
}

async function measureDisk(pool: string, directory: string): Promise<PoolDisk> {
  const [{ dev }, space] = await onPool(pool, () => Promise.all([stat(directory), statfs(directory)]));
  const { type, blocks, bavail, bsize, files, ffree } = space;
  const claimedBytes = claimedBytesOn(String(dev));
  const { growthBytes, presentBytes } = await onPool(pool, () => growthOf(directory, blocks * bsize));
  const freeBytes = Math.max(0, bavail * bsize + growthBytes - claimedBytes);
  const found = { id: String(dev), sizeBytes: presentBytes + growthBytes, freeBytes };
  const isFullExt4 = type === EXT4_MAGIC && found.freeBytes < reserveOf(found);
  return {
    ...found,
    ...(claimedBytes > 0 && { claimedBytes }),
    ...(files > 0 && { freeFiles: ffree }),
    ...(growthBytes > 0 && { growthBytes }),
    rootFreeBytes: (isFullExt4 ? await ext4BlocksForRoot(BigInt(dev), space) : bavail) * bsize + growthBytes,
  };
}

/**
 * Checks that a pool has space. Never creates a missing pool: maybe its disk is just not mounted.
 * @throws `unavailable` if the pool is missing, `no_space` if it is full
 */
export async function checkPool(paths: HostPaths, pool: string): Promise<void> {
  const space = await requireDirectory(paths, pool);
  const reserve = reserveOf(space);
  if (space.freeBytes >= reserve) return;
  if (space.claimedBytes !== undefined) {
    throw new AppError(
      'no_space',
      `pool ${pool} is full: its volumes need the free space of ${paths.pool(pool)} to overwrite data that they share with ` +
        'snapshots or clones; remove snapshots, free some space, or choose another pool',
    );
  }
  throw new AppError(
    'no_space',
    `pool ${pool} is full: ${paths.pool(pool)} has less than ${formatSize(reserve)} free; free some space, or choose ` +
      'another pool',
  );
}

/**
 * Checks that the directory of a pool exists, and returns its space.
 * @throws `unavailable` if it is missing or unusable
 */
export function requireDirectory(paths: HostPaths, pool: string): Promise<PoolSpace> {
  return readDirectory(paths, pool, () => diskOf(paths, pool));
}

/** Like `requireDirectory`, with other work in place of the measurement. That must fail if it is missing. */
export async function readDirectory<T>(paths: HostPaths, pool: string, read: () => Promise<T>): Promise<T> {
  const directory = paths.pool(pool);
  await paths.awaitMounts(directory);
  const linkProblem = await onPool(pool, () => findLinkProblem(paths, directory));
  if (linkProblem !== null) throw new AppError('unavailable', `pool ${pool} cannot be used: ${linkProblem}`);
  return read().catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') {
      // Not `not_found`: the volume driver would report that the volume does not exist.
      const text = `pool ${pool} does not exist: ${directory} is missing on this host; create it, or mount its disk there`;
      throw new AppError('unavailable', text);
    }
    throw poolError(reason, pool);
  });
}

/** How the kernel marks a file system that it has stopped after an error, or whose disk was removed. */
const FAILED = new Set(['ro', 'emergency_ro', 'shutdown']);

/**
 * Checks the file system of a pool. One that has failed still shows its files and its free space, from the
 * cache.
 * @throws `unavailable`
 */
export async function rejectFailedPool(paths: HostPaths, pool: string, read = readMounts): Promise<void> {
  const directory = await onPool(pool, () => realpath(paths.view(paths.pool(pool))));
  // A mount hides earlier ones at and below its mountpoint.
  const mount = (await read()).findLast(({ mountpoint }) => `${directory}/`.startsWith(`${mountpoint}/`));
  if (mount?.superOptions.some((option) => FAILED.has(option)) !== true) return;
  throw new AppError(
    'unavailable',
    `the file system of pool ${pool} has failed or is read-only: check its disk (dmesg), stop the containers of its volumes, and repair it ` +
      'as in "docker openebs explain the-file-system-of-a-pool-fails"',
  );
}

/** Explains an error of Node.js that a call to a pool has thrown. */
export function poolError(reason: unknown, pool: string): AppError {
  const { code = '' } = reason as NodeJS.ErrnoException;
  if (code === 'ENOSPC' || code === 'EDQUOT') {
    return new AppError('no_space', `pool ${pool} is full: free some space on its disk`, { cause: reason });
  }
  if (code === 'EROFS') {
    const text = `pool ${pool} is on a file system that is mounted read-only: remount it read-write`;
    return new AppError('unavailable', text, { cause: reason });
  }
  return AppError.from(reason, 'unavailable', `pool ${pool} cannot be used`);
}

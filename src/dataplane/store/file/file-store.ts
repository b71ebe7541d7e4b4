/** Manages backing files. Each stores the blocks of one volume, in its pool. */
import { constants } from 'node:fs';
import { lstat, mkdir, open, rm, statfs, link, readdir, writeFile } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { mustRun, mustSucceed, runCommand } from '../../command.js';
import { requireDisk } from './pool-disks.js';
import { probePool, type Pools } from './pool-probe.js';
import { checkPool, identify, onPool, poolError, requirePool, reserveOf } from './pools.js';
import path from 'node:path';
import { exists, unlessMissing } from '../../../lib/files.js';
import { BACKING_FILE, type HostPaths } from '../../host-paths.js';
import { deviceNumbers } from '../../sysfs.js';

interface Backing {
  readonly pool: string;
  readonly volumeId: string;
  readonly sizeBytes: number;
}

/** Never follows a link, because the file must be in the volume's pool. */
const MAKE_OR_GROW = constants.O_WRONLY | constants.O_CREAT | constants.O_APPEND | constants.O_NOFOLLOW;

const BTRFS_MAGIC = 0x9123683e;

async function rejectLink(directory: string, hostDirectory: string): Promise<void> {
  if ((await lstat(directory)).isDirectory()) return;
  throw new AppError(
    'conflict',
    `${hostDirectory} is a symbolic link or a file, but must be a directory in the volume's pool: remove the link or file`,
  );
}

/**
 * btrfs writes changed blocks to new places, so a volume in a full pool could not even overwrite its own files. This disables
 * that for all files that are created in the directory later, and with it their checksums and compression.
 */
async function overwriteInPlace(ctx: Ctx, directory: string): Promise<void> {
  if ((await statfs(directory)).type !== BTRFS_MAGIC) return;
  try {
    // The directory may have inherited the attribute for compression, which excludes the other one.
    await mustRun(ctx, 'chattr', ['-c', directory]);
    await mustRun(ctx, 'chattr', ['+C', directory]);
  } catch (err) {
    ctx.log.warn({ err, directory }, 'the volume needs free space in its pool even to overwrite files');
  }
}

export async function createBacking(
  ctx: Ctx,
  paths: Pools,
  { pool, volumeId, sizeBytes }: Backing,
): Promise<void> {
  await checkPool(paths, pool);
  await requireDisk(paths, pool);
  await probePool(paths, pool, 'sync');
  // Not `recursive`: that would create a missing pool, and Node.js would report a read-only pool as missing.
  await mkdir(paths.view(paths.backingDirectory(pool, volumeId)), { mode: 0o700 }).catch(
    (reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw poolError(reason, pool);
    },
  );
  await rejectLink(
    paths.view(paths.backingDirectory(pool, volumeId)),
    paths.backingDirectory(pool, volumeId),
  );
  await overwriteInPlace(ctx, paths.view(paths.backingDirectory(pool, volumeId)));
  const file = paths.view(paths.backingFile(pool, volumeId));
  const handle = await open(file, MAKE_OR_GROW, 0o600).catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
  try {
    await failPoint('before backing size');
    await handle.truncate(sizeBytes);
    await handle.sync();
  } catch (reason) {
    if ((reason as NodeJS.ErrnoException).code === 'EFBIG') {
      throw new AppError(
        'invalid_argument',
        `the file system of pool ${pool} cannot store a file as large as ${String(sizeBytes)} bytes: ` +
          'create a smaller volume, or choose another pool',
      );
    }
    throw poolError(reason, pool);
  } finally {
    await handle.close();
  }
}

/**
 * Gives the backing file of a thick volume all blocks that it lacks: at first all, later those that were discarded, for example
 * with fstrim. Keeps its data, also while a container uses the volume.
 * @throws `no_space` if the pool has too little space, `unavailable` if its file system cannot reserve space
 */
export async function allocateBacking(
  ctx: Ctx,
  paths: Pools,
  { pool, volumeId, sizeBytes }: Backing,
): Promise<void> {
  const missing = async () => sizeBytes - ((await usedBytes(paths, pool, volumeId)) ?? 0);
  const wanted = await missing();
  if (wanted <= 0) return;
  const space = await requirePool(paths, pool);
  await probePool(paths, pool);
  const available = Math.max(0, space.freeBytes - reserveOf(space));
  if (available < wanted)
    throw new AppError(
      'no_space',
      `pool ${pool} has ${formatSize(available)} available, but a volume with provision=thick needs ${formatSize(wanted)} ` +
        'now: free some space on its disk, or create a smaller volume',
    );
  const file = paths.view(paths.backingFile(pool, volumeId));
  // Without --keep-size, it would create a missing file.
  const result = await runCommand(ctx, 'fallocate', ['--keep-size', '--length', String(sizeBytes), file]);
  // Some file systems report success, and reserve nothing.
  if (result.code === 0 && (await missing()) <= 0) return;
  if (result.code !== 0 && !result.stderr.includes('supported')) mustSucceed('fallocate', result);
  throw new AppError(
    'unavailable',
    `the file system of pool ${pool} cannot reserve space for a volume with provision=thick: choose a pool on ext4, xfs or btrfs`,
  );
}

/**
 * Returns the size of the backing file in bytes; null if it does not exist.
 * @throws `conflict` if it is not a regular file, `unavailable` if it cannot be checked
 */
export async function readBackingSize(
  paths: HostPaths,
  pool: string,
  volumeId: string,
): Promise<number | null> {
  const file = paths.backingFile(pool, volumeId);
  const found = await onPool(pool, () => lstat(paths.view(file))).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw AppError.from(reason, 'unavailable', `cannot check the volume's data file ${file}`);
  });
  if (found === null) return null;
  if (found.isFile()) return found.size;
  const type = found.isSymbolicLink() ? 'a symbolic link' : found.isDirectory() ? 'a directory' : 'a device';
  throw new AppError('conflict', `the volume's data file ${file} is ${type}, not a file: restore the file`);
}

/** Returns how many bytes the backing file occupies on the disk; undefined if unknown. */
export async function usedBytes(
  paths: HostPaths,
  pool: string,
  volumeId: string,
): Promise<number | undefined> {
  // stat(2) counts blocks of 512 bytes, regardless of the block size of the file system.
  const found = await onPool(pool, () => lstat(paths.view(paths.backingFile(pool, volumeId)))).catch(
    () => undefined,
  );
  return found && found.blocks * 512;
}

export async function deleteBacking(
  paths: Pools,
  { pool, volumeId }: Omit<Backing, 'sizeBytes'>,
): Promise<void> {
  await probePool(paths, pool);
  await rm(paths.view(paths.backingDirectory(pool, volumeId)), { recursive: true, force: true }).catch(
    (reason: unknown) => {
      throw poolError(reason, pool);
    },
  );
}

/**
 * While somebody uses a volume, its data file has a second name beside disk.img: `used-INODE.img`, a hard link. If somebody
 * replaces, moves or deletes disk.img then, the data of the containers stays, and the plugin notices it: the two names are
 * different files. The next user is refused until somebody has decided which file is right.
 *
 * The inode number in the name identifies the file. A copy, for example from a backup of the whole directory, has another number
 * and is ignored. Target.pm does the same for volumes that other hosts use.
 */

interface VolumeFile {
  readonly pool: string;
  readonly volumeId: string;
}

const USED_FILE = /^used-(\d+)\.img$/;
/**
 * Lies beside a data file that took the place of another one while containers used that one, for example because the pool's disk
 * was replaced with a copy.
 */
const OUTDATED = 'outdated';
/** Lies beside a data file into which another program has written while containers on this host used it. */
const OVERWRITTEN = 'overwritten';
/** Identity of a data file in use -> its last change at the last check, in ms. An older copy of its disk has an earlier one. */
const lastChanges = new Map<string, number>();
/** File systems write the time of the last change to the disk later than the data. */
const LATE_MS = 30_000;

/** Whether a file with this name can have the data of a volume. */
export function isDataFile(name: string): boolean {
  return name === BACKING_FILE || USED_FILE.test(name);
}

/** Identifies the data file of a volume. Null: there is none. */
export function identifyBacking(paths: HostPaths, { pool, volumeId }: VolumeFile): Promise<string | null> {
  return onPool(pool, () => identify(paths.view(paths.backingFile(pool, volumeId))));
}

const inodeOf = (identity: string | null) => identity?.split(':')[1];

/** Returns the second name of a file with this identity. */
function usedName(file: string, identity: string): string {
  return path.join(path.dirname(file), `used-${inodeOf(identity) ?? ''}.img`);
}

/**
 * Gives the data file its second name, and returns the path to open. That is disk.img if the pool cannot store the name, e.g.
 * because it is full or its file system has no hard links.
 */
export function holdFile(paths: HostPaths, { pool, volumeId }: VolumeFile): Promise<string> {
  const file = paths.view(paths.backingFile(pool, volumeId));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity === null) return file;
    const used = usedName(file, identity);
    await link(file, used).catch(() => undefined);
    return (await identify(used)) === identity ? used : file;
  });
}

/**
 * Removes the second name after the last use. Keeps it if disk.img is another file now: it may be the only name of the data.
 * `lastFile`: identifies the file that containers have used, if known.
 */
export function releaseFile(
  paths: HostPaths,
  { pool, volumeId }: VolumeFile,
  lastFile?: string,
): Promise<void> {
  const file = paths.view(paths.backingFile(pool, volumeId));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity === null) return;
    if (lastFile === undefined || lastFile === identity) {
      await rm(usedName(file, identity), { force: true });
      await rm(path.join(path.dirname(file), OUTDATED), { force: true });
    } else await markIfOutdated(file, lastFile, identity);
    if (lastFile !== undefined) lastChanges.delete(lastFile);
  });
}

/**
 * Makes the next user see that disk.img lacks the last writes. Called long before these containers stop, because a power failure can
 * stop them. `openFile`: identifies the file that they use; empty: a deleted one.
 */
export function markOutdated(
  paths: HostPaths,
  { pool, volumeId }: VolumeFile,
  openFile: string,
): Promise<void> {
  const file = paths.view(paths.backingFile(pool, volumeId));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity !== null && identity !== openFile) await markIfOutdated(file, openFile, identity);
  });
}

/** Whether a device with this file (`openFile`) uses disk.img through its second name. Then writes to disk.img are not its own. */
export function isUsedBy(
  paths: HostPaths,
  { pool, volumeId }: VolumeFile,
  openFile?: string,
): Promise<boolean> {
  const file = paths.view(paths.backingFile(pool, volumeId));
  return onPool(pool, async () => {
    if (openFile === undefined || (await identify(file)) !== openFile) return false;
    return (await identify(usedName(file, openFile))) === openFile;
  });
}

/** The next user is refused until somebody has restored the file. Does nothing if the volume's directory is gone. */
export async function markOverwritten(paths: Pools, { pool, volumeId }: VolumeFile): Promise<void> {
  await probePool(paths, pool);
  const note = path.join(paths.view(paths.backingDirectory(pool, volumeId)), OVERWRITTEN);
  await onPool(pool, () => unlessMissing(writeFile(note, '')));
}

/** Removes a second name that is left from a crash. A running target does that itself. Nobody may use the volume. */
export async function removeSecondName(paths: Pools, volume: VolumeFile): Promise<void> {
  const file = paths.view(paths.backingFile(volume.pool, volume.volumeId));
  const identity = await identifyBacking(paths, volume);
  if (identity === null || !(await isUsedBy(paths, volume, identity))) return;
  await probePool(paths, volume.pool);
  await onPool(volume.pool, () => rm(usedName(file, identity), { force: true }));
}

async function markIfOutdated(file: string, lastFile: string, identity: string): Promise<void> {
  if ((await identify(usedName(file, lastFile))) === lastFile) return;
  // Somebody has just given the file in use its name back.
  if (lastFile === '' && (await identify(usedName(file, identity))) === identity) return;
  if (!(await hasReturned(file, lastFile, identity)))
    await writeFile(path.join(path.dirname(file), OUTDATED), '');
}

/** Whether it is the same file, on a disk that was disconnected and has got another device number. */
async function hasReturned(file: string, former: string, now: string): Promise<boolean> {
  const [major, minor] = deviceNumbers(BigInt(former.split(':')[0] ?? 0));
  // btrfs and network file systems have no block device with their number.
  if (major === 0n || inodeOf(former) !== inodeOf(now)) return false;
  if (await exists(`/sys/dev/block/${String(major)}:${String(minor)}`)) return false;
  return (await lstat(file)).mtimeMs >= (lastChanges.get(former) ?? 0) - LATE_MS;
}

/** Whether the data file has changed at `changedAt` (Unix time in seconds) or later. */
export function hasChangedSince(
  paths: HostPaths,
  { pool, volumeId }: VolumeFile,
  changedAt: number,
): Promise<boolean> {
  const file = paths.view(paths.backingFile(pool, volumeId));
  return onPool(pool, async () => Math.floor((await lstat(file)).mtimeMs / 1000) >= changedAt);
}

/**
 * `openFile`: identifies the file that this host's device uses, if known.
 * @throws `conflict` if disk.img is missing, or is not the file that containers use or used last
 */
export function rejectReplaced(paths: HostPaths, volume: VolumeFile, openFile?: string): Promise<void> {
  return onPool(volume.pool, () => compareNames(paths, volume, openFile));
}

async function compareNames(
  paths: HostPaths,
  { pool, volumeId }: VolumeFile,
  openFile: string | undefined,
): Promise<void> {
  const file = paths.backingFile(pool, volumeId);
  const directory = path.dirname(file);
  const identity = await identify(paths.view(file));
  const names = (await unlessMissing(readdir(paths.view(directory)))) ?? [];
  await noteChange(paths.view(file), identity);
  for (const name of names) {
    const used = path.join(directory, name);
    const number = USED_FILE.exec(name)?.[1];
    if (number === undefined || number === inodeOf(identity)) continue;
    if (inodeOf(await identify(paths.view(used))) === number)
      throw new AppError('conflict', explain(file, used, identity === null));
  }
  if (openFile === undefined || openFile === identity) {
    rejectNoted(file, names);
    return;
  }
  throw new AppError(
    'conflict',
    `running containers do not use the volume's data file ${file}, but an earlier one: it was deleted, or its directory or disk was replaced. Before you stop ` +
      `them, copy their data out of them: ${COPY_OUT}`,
  );
}

/** `names`: of all files in the directory of the data file. */
function rejectNoted(file: string, names: readonly string[]): void {
  if (names.includes(OVERWRITTEN)) throw new AppError('conflict', explainOverwritten(file));
  if (names.includes(OUTDATED)) throw new AppError('conflict', explainOutdated(path.dirname(file)));
}

/** For `hasReturned`. */
async function noteChange(file: string, identity: string | null): Promise<void> {
  if (identity !== null && (await exists(usedName(file, identity))))
    lastChanges.set(identity, (await lstat(file)).mtimeMs);
}

/** `docker cp` would not work: it mounts the volume again. */
export const COPY_OUT = '"docker exec CONTAINER tar -C DIRECTORY -c . > FILE"';

function explainOverwritten(file: string): string {
  return (
    `another program has written into the volume's data file ${file} while containers used it, which damages both. Stop the containers, restore the ` +
    `file again, and delete ${path.join(path.dirname(file), OVERWRITTEN)}`
  );
}

function explainOutdated(directory: string): string {
  return (
    `the volume's data lacks the last writes of its containers: they used another file, because ${directory} or its disk was replaced ` +
    `meanwhile. If one still runs, copy its data out before you stop it: ${COPY_OUT}. Bring the former directory or disk back. If this data is the right one, delete ` +
    path.join(directory, OUTDATED)
  );
}

function explain(file: string, used: string, isMissing: boolean): string {
  const what = `the volume's data file ${file} was ${isMissing ? 'moved or deleted' : 'replaced'} while containers used it`;
  const way = `Their data is in ${used}. To keep it, run "ln -f ${used} ${file}"`;
  const other = isMissing ? '' : `. To use the other file instead, stop the containers and delete ${used}`;
  return `${what}. ${way}${other}`;
}

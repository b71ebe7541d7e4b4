/**
 * Decides whether a backing file is the one that the containers of its volume use, or have used last.
 *
 * While somebody uses a volume, its backing file has a second name beside disk.img: `used-INODE.img`, a hard link. If somebody
 * replaces, moves or deletes disk.img then, the data of the containers stays, and the plugin notices it: the two names are
 * different files. The next user is refused until somebody has decided which file is right.
 *
 * The inode number in the name identifies the file. A copy, for example from a backup of the whole directory, has another number
 * and is ignored. Target.pm does the same for volumes that other hosts use.
 */
import { link, lstat, readdir, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { unlessMissing, exists } from '../../../lib/files.js';
import type { HostPaths } from '../../host-paths.js';
import { deviceNumbers } from '../../sysfs.js';
import type { ReplicaKey } from '../store.js';
import { BACKING_FILE, backingFile, backingDirectory } from './layout.js';
import { type Pools, probePool } from './pool-probe.js';
import { onPool, identify } from './pools.js';

const USED_FILE = /^used-(\d+)\.img$/;
/**
 * Lies beside a backing file that took the place of another one while containers used that one, for example because the pool's disk
 * was replaced with a copy.
 */
const OUTDATED = 'outdated';
/** Lies beside a backing file into which another program has written while containers on this host used it. */
const OVERWRITTEN = 'overwritten';
/** Identity of a backing file in use -> its last change at the last check, in ms. An older copy of its disk has an earlier one. */
const lastChanges = new Map<string, number>();
/** File systems write the time of the last change to the disk later than the data. */
const LATE_MS = 30_000;

/** Whether a file with this name can have the data of a volume. */
export function isBackingFile(name: string): boolean {
  return name === BACKING_FILE || USED_FILE.test(name);
}

/** Identifies the backing file of a volume. Null: there is none. */
export function identifyBacking(paths: HostPaths, { pool, volumeId }: ReplicaKey): Promise<string | null> {
  return onPool(pool, () => identify(paths.view(backingFile(paths, { pool, volumeId }))));
}

/**
 * Returns the size of the backing file in bytes; null if it does not exist.
 * @throws `conflict` if it is not a regular file, `unavailable` if it cannot be checked
 */
export async function readBackingSize(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
): Promise<number | null> {
  const file = backingFile(paths, { pool, volumeId });
  const found = await onPool(pool, () => lstat(paths.view(file))).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw AppError.from(reason, 'unavailable', `cannot check the volume's backing file ${file}`);
  });
  if (found === null) return null;
  if (found.isFile()) return found.size;
  const type = found.isSymbolicLink() ? 'a symbolic link' : found.isDirectory() ? 'a directory' : 'a device';
  throw new AppError(
    'conflict',
    `the volume's backing file ${file} is ${type}, not a file: restore the file`,
  );
}

const inodeOf = (identity: string | null) => identity?.split(':')[1];

/** Returns the second name of a file with this identity. */
function usedName(file: string, identity: string): string {
  return path.join(path.dirname(file), `used-${inodeOf(identity) ?? ''}.img`);
}

/**
 * Gives the backing file its second name, and returns the path to open. That is disk.img if the pool cannot store the name, e.g.
 * because it is full or its file system has no hard links.
 */
export function holdFile(paths: HostPaths, { pool, volumeId }: ReplicaKey): Promise<string> {
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity === null) return file;
    const used = usedName(file, identity);
    await link(file, used).catch(() => undefined);
    return (await identify(used)) === identity ? used : file;
  });
}

/** Lets the plugin change the backing file through its second name, because a change through disk.img counts as a foreign write. */
export async function withSecondName(
  paths: Pools,
  volume: ReplicaKey,
  change: (file: string) => Promise<void>,
): Promise<void> {
  const isUsed = await isUsedBy(paths, volume, (await identifyBacking(paths, volume)) ?? undefined);
  try {
    await change(await holdFile(paths, volume));
  } finally {
    if (!isUsed) await removeSecondName(paths, volume);
  }
}

/**
 * Removes the second name after the last use. Keeps it if disk.img is another file now: it may be the only name of the data.
 * `lastFile`: identifies the file that containers have used, if known.
 */
export function releaseFile(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
  lastFile?: string,
): Promise<void> {
  const file = paths.view(backingFile(paths, { pool, volumeId }));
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
export async function markOutdated(
  paths: Pools,
  { pool, volumeId }: ReplicaKey,
  openFile: string,
): Promise<void> {
  await probePool(paths, pool);
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity !== null && identity !== openFile) await markIfOutdated(file, openFile, identity);
  });
}

/** Whether a device with this file (`openFile`) uses disk.img through its second name. Then writes to disk.img are not its own. */
export function isUsedBy(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
  openFile?: string,
): Promise<boolean> {
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, async () => {
    if (openFile === undefined || (await identify(file)) !== openFile) return false;
    return (await identify(usedName(file, openFile))) === openFile;
  });
}

/** The next user is refused until somebody has restored the file. Does nothing if the volume's directory is gone. */
export async function markOverwritten(paths: Pools, { pool, volumeId }: ReplicaKey): Promise<void> {
  await probePool(paths, pool);
  const note = path.join(paths.view(backingDirectory(paths, { pool, volumeId })), OVERWRITTEN);
  await onPool(pool, () => unlessMissing(writeFile(note, '')));
}

/** Removes a second name that is left from a crash. A running target does that itself. Nobody may use the volume. */
export async function removeSecondName(paths: Pools, volume: ReplicaKey): Promise<void> {
  const file = paths.view(backingFile(paths, volume));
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

/** Whether the backing file has changed at `changedAt` (Unix time in seconds) or later. */
export function hasChangedSince(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
  changedAt: number,
): Promise<boolean> {
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, async () => Math.floor((await lstat(file)).mtimeMs / 1000) >= changedAt);
}

/**
 * `openFile`: identifies the file that this host's device uses, if known.
 * @throws `conflict` if disk.img is missing, or is not the file that containers use or used last
 */
export function rejectReplaced(paths: HostPaths, volume: ReplicaKey, openFile?: string): Promise<void> {
  return onPool(volume.pool, () => compareNames(paths, volume, openFile));
}

async function compareNames(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
  openFile: string | undefined,
): Promise<void> {
  const file = backingFile(paths, { pool, volumeId });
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
    `running containers do not use the volume's backing file ${file}, but an earlier one: it was deleted, or its directory or disk was replaced. Before you stop ` +
      `them, copy their data out of them: ${COPY_OUT}`,
  );
}

/** `names`: of all files in the directory of the backing file. */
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
    `another program has written into the volume's backing file ${file} while containers used it, which damages both. Stop the containers, restore the ` +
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
  const what = `the volume's backing file ${file} was ${isMissing ? 'moved or deleted' : 'replaced'} while containers used it`;
  const way = `Their data is in ${used}. To keep it, run "ln -f ${used} ${file}"`;
  const other = isMissing ? '' : `. To use the other file instead, stop the containers and delete ${used}`;
  return `${what}. ${way}${other}`;
}

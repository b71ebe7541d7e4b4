/**
 * Decides whether a backing file is the one that the containers of its volume use, or have used last.
 *
 * While somebody uses a volume, its backing file has a second name beside disk.img: `used-INODE.img`, a hard
 * link. If somebody replaces, moves or deletes disk.img then, the data of the containers stays, and the
 * plugin notices it: the two names are different files. The next user is refused until somebody has decided
 * which file is right.
 *
 * The inode number in the name identifies the file. A copy, for example from a backup of the whole directory,
 * has another number and is ignored. Loop devices and targets write through the second name, so a write
 * through disk.img is that of another program.
 *
 * What the names cannot show is kept in a marker file beside disk.img. A marker contains the generation of
 * the data, and no longer counts once a deliberate change has raised that (generation.ts).
 */
import { type BigIntStats, constants } from 'node:fs';
import { link, lstat, readdir, rm, statfs } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { unlessMissing, exists } from '../../../lib/files.js';
import { hasEntry, openUntrusted } from '../../../lib/untrusted-files.js';
import type { HostPaths } from '../../host-paths.js';
import type { Mounter } from '../../mounts/mounter.js';
import { deviceNumbers } from '../../sysfs.js';
import type { ReplicaKey } from '../pool.js';
import { readGeneration, readNumber } from './generation.js';
import { BACKING_FILE, backingFile, backingDirectory } from './layout.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { onPool, identify, XFS_MAGIC } from './pool-directory.js';

const USED_FILE = /^used-(\d+)\.img$/;
/**
 * The marker beside a backing file that replaced another file while containers used that one, for example
 * because the pool's disk was replaced with a copy.
 */
const OUTDATED = 'outdated';
/** The marker beside a backing file into which another program has written while containers used it. */
const OVERWRITTEN = 'overwritten';
/**
 * Identity of a backing file in use -> its last change at the last check, in ms. An older copy of its disk
 * has an earlier one.
 */
const lastChanges = new Map<string, number>();
/** File systems write the time of the last change to the disk later than the data. */
const LATE_MS = 30_000;

/** What a target has recorded about the file that its initiator used. Times are Unix times in seconds. */
export interface LastUse {
  readonly inode: string;
  /**
   * When the file was created, in ns, if its file system tells that. A new file can get the inode number of a
   * deleted one.
   */
  readonly bornAtNs?: string | undefined;
  /** The last change of the file, if the target has stopped in an orderly way. */
  readonly changedAt?: number | undefined;
  /** Otherwise: when the target last served the file. */
  readonly servedAt?: number | undefined;
}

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

/** Returns the inode number in the identity of a file; empty if there is no file. */
export function inodeOf(identity: string | null | undefined): string {
  return identity?.split(':')[1] ?? '';
}

/** Returns the second name of a file with this identity. */
function usedName(file: string, identity: string): string {
  return path.join(path.dirname(file), secondName(inodeOf(identity)));
}

/** False if no other directory has a hard link to the backing file. True if that is unknown. */
export async function mayHaveOtherNames(file: string): Promise<boolean> {
  try {
    const { ino, nlink } = await lstat(file, { bigint: true });
    if (nlink === 1n) return false;
    const second = await lstat(path.join(path.dirname(file), secondName(String(ino))), { bigint: true });
    return second.ino !== ino || second.nlink > 2n;
  } catch {
    return true;
  }
}

function secondName(inode: string): string {
  return `used-${inode}.img`;
}

/**
 * Gives the backing file its second name, and returns the path to open. That is disk.img if the pool cannot
 * store the name, e.g. because it is full or its file system has no hard links.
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

/**
 * Lets the plugin change the backing file through its second name, because a change through disk.img counts
 * as a foreign write.
 */
export async function withSecondName(
  paths: PoolPaths,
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
 * Sets the time of a backing file to now, if a loop device of this host uses it (`openFile`). On xfs, its
 * writes do not (plugin/roles/file-time.c). That time tells older copies from the file, here and for backup
 * programs.
 */
export async function renewTime(
  { paths, mounter }: { readonly paths: PoolPaths; readonly mounter: Pick<Mounter, 'renewTime'> },
  replica: ReplicaKey,
  openFile: string,
): Promise<void> {
  const file = paths.view(backingFile(paths, replica));
  if ((await onPool(replica.pool, () => statfs(file))).type !== XFS_MAGIC) return;
  await probePool(paths, replica.pool);
  await onPool(replica.pool, () => mounter.renewTime(usedName(file, openFile), openFile));
}

/**
 * Removes the second name after the last use. Keeps it if disk.img is another file now: it may be the only
 * name of the data. `lastFile`: identifies the file that containers have used, if known.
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
    } else if (await isOutdated(file, lastFile, identity))
      await markCopy(paths, { pool, volumeId }, async () => (await identify(file)) === lastFile);
    if (lastFile !== undefined) lastChanges.delete(lastFile);
  });
}

/**
 * Marks disk.img as lacking the last writes, so that its next user is refused. Call it while the containers
 * still run, because a power failure could stop them at any time.
 * @param openFile identifies the file that they use; empty for a deleted one
 */
export async function markOutdated(
  paths: PoolPaths,
  { pool, volumeId }: ReplicaKey,
  openFile: string,
): Promise<void> {
  await probePool(paths, pool);
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, async () => {
    const identity = await identify(file);
    if (identity === null || identity === openFile) return;
    if (await isOutdated(file, openFile, identity))
      await markCopy(paths, { pool, volumeId }, async () => (await identify(file)) === openFile);
  });
}

/**
 * Marks disk.img as outdated, unless it then turns out to be the original: somebody may unmount the disk with
 * the copy at any time.
 */
async function markCopy(
  paths: HostPaths,
  replica: ReplicaKey,
  isOriginal: () => Promise<boolean>,
): Promise<void> {
  await writeMarker(paths, replica, OUTDATED);
  if (await isOriginal())
    await rm(path.join(paths.view(backingDirectory(paths, replica)), OUTDATED), { force: true });
}

/**
 * Whether a device with this file (`openFile`) uses disk.img through its second name. Then writes to disk.img
 * are not its own.
 */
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

/**
 * Refuses the next user until somebody has restored the file. Does nothing if the volume's directory is gone.
 */
export async function markOverwritten(paths: PoolPaths, { pool, volumeId }: ReplicaKey): Promise<void> {
  await probePool(paths, pool);
  await onPool(pool, () => unlessMissing(writeMarker(paths, { pool, volumeId }, OVERWRITTEN)));
}

/** True if another program has written into the backing file while containers used it. */
export function isOverwritten(paths: HostPaths, replica: ReplicaKey): Promise<boolean> {
  return onPool(replica.pool, () => hasMarker(paths, replica, OVERWRITTEN));
}

const REPLACE_CONTENT = constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC;

async function writeMarker(paths: HostPaths, replica: ReplicaKey, name: string): Promise<void> {
  const marker = path.join(paths.view(backingDirectory(paths, replica)), name);
  const generation = await readGeneration(paths, replica);
  await using handle = await openUntrusted(marker, REPLACE_CONTENT);
  // A full pool may have room only for the name, which is enough.
  await handle.writeFile(`${String(generation)}\n`).catch(() => undefined);
}

/** A marker without a generation always counts: a full pool may have had no room for its content. */
async function hasMarker(paths: HostPaths, replica: ReplicaKey, name: string): Promise<boolean> {
  const marker = path.join(paths.view(backingDirectory(paths, replica)), name);
  if (!(await hasEntry(marker))) return false;
  const marked = await readNumber(marker).catch(() => null);
  return marked === null || marked >= (await readGeneration(paths, replica));
}

/**
 * Gives the backing file its second name for a new initiator, and returns the name that its target is to
 * open.
 */
export async function holdForTarget(paths: PoolPaths, replica: ReplicaKey): Promise<string> {
  const identity = await identifyBacking(paths, replica);
  if (identity !== null && (await isUsedBy(paths, replica, identity))) return secondName(inodeOf(identity));
  await probePool(paths, replica.pool);
  return path.basename(await holdFile(paths, replica));
}

/**
 * Returns the name of the file that an initiator has written to. The initiator must never get another file,
 * even if this one is missing.
 */
export async function findUsedName(
  paths: PoolPaths,
  replica: ReplicaKey,
  { inode }: LastUse,
): Promise<string> {
  const isBacking = inodeOf(await identifyBacking(paths, replica)) === inode;
  return isBacking ? holdForTarget(paths, replica) : secondName(inode);
}

/**
 * Decides whether an initiator must give up, after its target has found the file missing or changed at its
 * start. Without any backing file it waits, because the disk of the pool may only not be mounted yet.
 */
export async function hasLostFile(
  paths: HostPaths,
  replica: ReplicaKey,
  { inode, isChanged }: LastUse & { readonly isChanged: boolean },
): Promise<boolean> {
  const identity = await identifyBacking(paths, replica);
  if (identity === null) return false;
  if (isChanged) return true;
  const used = path.join(paths.view(backingDirectory(paths, replica)), secondName(inode));
  return inodeOf(identity) !== inode && inodeOf(await onPool(replica.pool, () => identify(used))) !== inode;
}

/**
 * Marks disk.img as outdated if it lacks the last writes of an initiator that has lost its file. A complete
 * copy has those writes, and is not marked.
 */
export async function markIfOlder(paths: PoolPaths, replica: ReplicaKey, last: LastUse): Promise<void> {
  const isCurrent = (found: BigIntStats) =>
    hasRecordedChangeTime(found, last) || hasChangedLater(found, last);
  if (isCurrent(await statBacking(paths, replica))) return;
  await probePool(paths, replica.pool);
  const file = paths.view(backingFile(paths, replica));
  const isOriginal = async () => isCurrent(await lstat(file, { bigint: true }));
  await onPool(replica.pool, () => markCopy(paths, replica, isOriginal));
}

/**
 * Whether the backing file is the file of this use, or a complete copy of it. False if the time of the last
 * change is unknown.
 */
export async function hasLastWrite(paths: HostPaths, replica: ReplicaKey, last: LastUse): Promise<boolean> {
  return hasRecordedChangeTime(await statBacking(paths, replica), last);
}

function statBacking(paths: HostPaths, replica: ReplicaKey): Promise<BigIntStats> {
  return onPool(replica.pool, () => lstat(paths.view(backingFile(paths, replica)), { bigint: true }));
}

/**
 * Compares the modification time with the recorded one. For a copy, that proves something only if the copy
 * has preserved the original's time, which is then earlier than the copy's birth time. Otherwise it is the
 * time of copying, and even for an old backup that can equal the last write to a busy volume.
 */
function hasRecordedChangeTime(found: BigIntStats, last: LastUse): boolean {
  const hasKeptTime = found.birthtimeNs === 0n || found.birthtimeNs > found.mtimeNs;
  return changedAtOf(found) === last.changedAt && (hasKeptTime || isSameFile(found, last));
}

/**
 * Whether somebody has changed the same file after its use, for example with fsck. An older copy of its disk
 * has an earlier time.
 */
function hasChangedLater(found: BigIntStats, last: LastUse): boolean {
  const earliest = Math.max(last.changedAt ?? 0, (last.servedAt ?? 0) - LATE_MS / 1000);
  return isSameFile(found, last) && changedAtOf(found) >= earliest;
}

function isSameFile({ ino, birthtimeNs }: BigIntStats, { inode, bornAtNs }: LastUse): boolean {
  return (
    String(BigInt.asUintN(64, ino)) === inode && (bornAtNs === undefined || bornAtNs === String(birthtimeNs))
  );
}

function changedAtOf({ mtimeMs }: BigIntStats): number {
  return Number(mtimeMs / 1000n);
}

/**
 * Removes the second name of the backing file. Keeps those of other files, which may be the only copy of
 * their data. Nobody may use the volume.
 */
export async function removeSecondName(paths: PoolPaths, volume: ReplicaKey): Promise<void> {
  const file = paths.view(backingFile(paths, volume));
  const identity = await identifyBacking(paths, volume);
  if (identity === null || !(await isUsedBy(paths, volume, identity))) return;
  await probePool(paths, volume.pool);
  await onPool(volume.pool, () => rm(usedName(file, identity), { force: true }));
}

/** Whether disk.img (`identity`) lacks the writes to `lastFile`, and no second name shows that. */
async function isOutdated(file: string, lastFile: string, identity: string): Promise<boolean> {
  if ((await identify(usedName(file, lastFile))) === lastFile) return false;
  // Somebody has just linked the file in use to disk.img again.
  if (lastFile === '' && (await identify(usedName(file, identity))) === identity) return false;
  return !(await hasReturned(file, lastFile, identity));
}

/** Whether it is the same file, on a disk that was disconnected and has got another device number. */
async function hasReturned(file: string, former: string, now: string): Promise<boolean> {
  const [major, minor] = deviceNumbers(BigInt(former.split(':')[0] ?? 0));
  // btrfs and network file systems have no block device with their number.
  if (major === 0n || inodeOf(former) !== inodeOf(now)) return false;
  if (await exists(`/sys/dev/block/${String(major)}:${String(minor)}`)) return false;
  return (await lstat(file)).mtimeMs >= (lastChanges.get(former) ?? 0) - LATE_MS;
}

/**
 * Checks that the backing file is the right one. `openFile` identifies the file that this host's device uses,
 * if known.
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
  // For `hasReturned`.
  if (identity !== null && names.includes(secondName(inodeOf(identity))))
    lastChanges.set(identity, (await lstat(paths.view(file))).mtimeMs);
  for (const name of names) {
    const number = USED_FILE.exec(name)?.[1];
    if (number === undefined || number === inodeOf(identity)) continue;
    const used = path.join(directory, name);
    if (inodeOf(await identify(paths.view(used))) === number)
      throw new AppError('conflict', explain(file, used, identity === null));
  }
  if (openFile === undefined || openFile === identity) return rejectMarked(paths, { pool, volumeId }, names);
  throw new AppError(
    'conflict',
    `running containers do not use the volume's backing file ${file}, but an earlier one: it was deleted, or its directory or disk was replaced. Before you stop ` +
      `them, copy their data out of them: ${COPY_OUT}`,
  );
}

/** @param names those in the directory of the replica */
async function rejectMarked(paths: HostPaths, replica: ReplicaKey, names: readonly string[]): Promise<void> {
  const file = backingFile(paths, replica);
  const isMarked = async (name: string) => names.includes(name) && (await hasMarker(paths, replica, name));
  if (await isMarked(OVERWRITTEN)) throw new AppError('conflict', explainOverwritten(file));
  if (await isMarked(OUTDATED)) throw new AppError('conflict', explainOutdated(path.dirname(file)));
}

/**
 * The command that copies data out of a running container. `docker cp` would not work: it mounts the volume
 * again.
 */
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

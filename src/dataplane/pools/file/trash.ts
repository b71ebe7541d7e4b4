/**
 * The trash of a file pool. The directory of a deleted replica is renamed to `POOL/deleted-ID-TIME`. That is
 * one atomic step, needs no space, and takes the directory out of reach of the volume's target.
 */
import { lstat, mkdir, readdir, rename, rm, statfs, writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { removeDurably, syncPath, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { sleep } from '../../../lib/sleep.js';
import { readUntrusted } from '../../../lib/untrusted-files.js';
import { runCommand } from '../../command.js';
import type { HostPaths } from '../../host-paths.js';
import { LostDataError, type Release, type ReplicaKey, type TrashedReplica } from '../pool.js';
import { isBackingFile } from './identity.js';
import { BACKING_FILE, backingDirectory, parseTrashName, trashDirectory } from './layout.js';
import { requireDisk, requireData } from './pool-identity.js';
import { type PoolPaths, probePool, writeToPool } from './pool-probe.js';
import { BTRFS_MAGIC, diskOf, onPool, poolError, readFromPool } from './pool-directory.js';
import { addSnapshotBytes, eraseSnapshots, readSnapshots } from './snapshot-files.js';
import { allocatedBytesOf } from './usage.js';
import { removeDescription } from './volume-descriptions.js';

const LABEL_FILE = 'volume.json';
const MAX_LABEL_BYTES = 65_536;
/** How long to wait for the file system to count purged space as free. */
const RELEASE = { polls: 20, pauseMs: 50 };

/** Moves the data of a replica to the trash of its pool (`Pool.trash`). */
export async function moveToTrash(paths: PoolPaths, replica: ReplicaKey, label: string): Promise<void> {
  const directory = paths.view(backingDirectory(paths, replica));
  await inPool(replica.pool, async () => {
    await probePool(paths, replica.pool, 'sync');
    await createPlaceholderIfDataLost(paths, replica);
    if ((await unlessMissing(readdir(directory))) === null) return removeDescription(paths, replica);
    // The target could write to this directory, so a file that is already there proves nothing.
    await rm(path.join(directory, LABEL_FILE), { recursive: true, force: true });
    // A full pool has no room for the label, and the data matters more.
    await writeFileAtomic(path.join(directory, LABEL_FILE), label).catch(() => undefined);
    const deletedAtMs = await nextDeletionTime(paths, replica.pool);
    await renameDurably(directory, paths.view(trashDirectory(paths, replica, deletedAtMs)));
    await removeDescription(paths, replica);
  });
}

/**
 * If only snapshots are left of a volume, this creates an empty backing file, so that they stay in the trash
 * as long as other data. The file is too small to be mounted, and a rollback replaces it.
 */
async function createPlaceholderIfDataLost(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  const directory = paths.view(backingDirectory(paths, replica));
  if ((await unlessMissing(readdir(directory)))?.some(isBackingFile) === true) return;
  if ((await findInTrash(paths, replica)) !== null || (await readSnapshots(paths, replica)).length === 0)
    return;
  await mkdir(directory, { recursive: true, mode: 0o700 });
  await writeFile(path.join(directory, BACKING_FILE), '', { flag: 'wx', mode: 0o600 });
}

/** A clock that is behind must not make the newest volume the first one to be purged. */
async function nextDeletionTime(paths: HostPaths, pool: string): Promise<number> {
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
  return names.reduce(
    (time, name) => Math.max(time, (parseTrashName(name)?.deletedAtMs ?? 0) + 1),
    Date.now(),
  );
}

/** Moves the data of a replica out of the trash (`Pool.restore`). */
export async function restoreFromTrash(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  const directory = paths.view(backingDirectory(paths, replica));
  await requireData(paths, replica.pool);
  const found = await findInTrash(paths, replica);
  if ((await onPool(replica.pool, () => unlessMissing(readdir(directory)))) !== null) {
    if (found?.hasData === true) throw twoDirectories(found.location, backingDirectory(paths, replica));
    // An earlier call may have ended between its rename and its sync.
    await writeToPool(paths, replica.pool, () => syncPath(path.dirname(directory)), 'sync');
    return;
  }
  if (found?.hasData !== true)
    throw new LostDataError(`the volume's data is no longer in the trash of pool ${replica.pool}`);
  await inPool(replica.pool, async () => {
    await probePool(paths, replica.pool, 'sync');
    await renameDurably(paths.view(found.location), directory);
    await rm(path.join(directory, LABEL_FILE), { force: true });
  });
}

function twoDirectories(deleted: string, other: string): AppError {
  const text =
    `the volume's data is in the trash (${deleted}), but ${other} exists too, for example from a backup: move the directory that ` +
    'you do not want out of the pool';
  return new AppError('conflict', text);
}

/** Looks for a replica in the trash (`Pool.findInTrash`). */
export async function findInTrash(paths: HostPaths, replica: ReplicaKey): Promise<TrashedReplica | null> {
  const newest = (await listEntries(paths, replica.pool, replica.volumeId)).at(-1);
  return newest === undefined ? null : readEntry(paths, newest);
}

/**
 * Implements `Pool.listTrash`. A damaged directory does not hide the others, whose space the pool may need.
 */
export async function listTrash(paths: HostPaths, pool: string): Promise<TrashedReplica[]> {
  const found: (TrashedReplica | null)[] = [];
  for (const entry of await listEntries(paths, pool))
    found.push(await readEntry(paths, entry).catch(() => null));
  return found.filter((data) => data !== null);
}

/** Deletes what the trash has of the replica, with its snapshots. */
export async function deleteFromTrash(paths: PoolPaths, { pool, volumeId }: ReplicaKey): Promise<void> {
  const entries = await listEntries(paths, pool, volumeId);
  const live = paths.view(backingDirectory(paths, { pool, volumeId }));
  // Deletes the snapshots first, because after a crash only the trash entry shows that they must be deleted.
  // Keeps them if the volume also has data outside of the trash, for example from a backup.
  if (entries.length > 0 && (await readFromPool(pool, () => unlessMissing(lstat(live)))) === null)
    await eraseSnapshots(paths, { pool, volumeId });
  for (const { location } of entries) {
    await probePool(paths, pool, 'sync');
    await inPool(pool, () => removeDurably(paths.view(location)));
  }
}

/** Deletes a replica from the trash (`Pool.purge`). */
export async function purge(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  await requireDisk(paths, replica.pool);
  await deleteFromTrash(paths, replica);
}

/**
 * Waits until the disk counts purged data as free space (`Pool.awaitRelease`). xfs frees the blocks of a
 * deleted file in the background, and btrfs at its next commit.
 */
export async function awaitRelease(
  ctx: Ctx,
  paths: HostPaths,
  pool: string,
  { before, purgedBytes }: Release,
): Promise<void> {
  const directory = paths.view(paths.pool(pool));
  if ((await onPool(pool, () => statfs(directory))).type === BTRFS_MAGIC)
    await runCommand(ctx, 'sync', ['--file-system', directory]);
  let lastBytes = 0;
  for (let poll = 0; poll < RELEASE.polls; poll++) {
    const gainedBytes = (await diskOf(paths, pool)).rootFreeBytes - before.rootFreeBytes;
    // Also stops when the free space shrinks: a fast writer is using the space, and is waiting for more.
    if (gainedBytes >= 0.9 * purgedBytes || (lastBytes > 0 && gainedBytes < lastBytes)) return;
    lastBytes = gainedBytes;
    await sleep(RELEASE.pauseMs, ctx.signal);
  }
}

/** What the name of a directory in the trash says. */
type Entry = Omit<TrashedReplica, keyof Contents>;

/** Lists the directories in the trash of a pool, or only those of one volume. The oldest comes first. */
async function listEntries(paths: HostPaths, pool: string, onlyId?: string): Promise<Entry[]> {
  const list = () => unlessMissing(readdir(paths.view(paths.pool(pool))));
  const names = (await readFromPool(pool, list)) ?? [];
  const entries = names.flatMap((name) => {
    const parsed = parseTrashName(name);
    if (parsed === null || (onlyId !== undefined && parsed.volumeId !== onlyId)) return [];
    return [{ pool, location: path.join(paths.pool(pool), name), ...parsed }];
  });
  return entries.sort(oldestFirst);
}

/**
 * Each directory has its own time limit. With one for all, a large trash on a slow disk would make its pool
 * look stuck.
 */
async function readEntry(paths: HostPaths, entry: Entry): Promise<TrashedReplica | null> {
  const { pool, location } = entry;
  const contents = await readFromPool(pool, () => readContents(paths.view(location)));
  if (contents === null) return null;
  const ownBytes = contents.allocatedBytes;
  // Snapshots that cannot be read must not keep the volume from being restored.
  const allocatedBytes = await addSnapshotBytes(paths, entry, ownBytes).catch(() => ownBytes);
  return { ...entry, ...contents, allocatedBytes };
}

type Contents = Pick<TrashedReplica, 'hasData' | 'allocatedBytes' | 'label'>;

/** Null if the directory was restored or purged meanwhile. */
async function readContents(directory: string): Promise<Contents | null> {
  const names = await unlessMissing(readdir(directory));
  if (names === null) return null;
  const dataFile = names.includes(BACKING_FILE) ? BACKING_FILE : names.find(isBackingFile);
  const allocated = dataFile && (await unlessMissing(allocatedBytesOf(path.join(directory, dataFile))));
  return {
    hasData: dataFile !== undefined,
    allocatedBytes: typeof allocated === 'number' ? allocated : 0,
    label: (await readUntrusted(path.join(directory, LABEL_FILE), MAX_LABEL_BYTES))?.toString() ?? null,
  };
}

function oldestFirst(one: Entry, other: Entry): number {
  return one.deletedAtMs - other.deletedAtMs;
}

/** The records change next, so a power failure must not undo the rename. */
async function renameDurably(from: string, to: string): Promise<void> {
  await failPoint('before trash rename');
  await rename(from, to);
  await failPoint('after trash rename');
  await syncPath(path.dirname(to));
}

function inPool<T>(pool: string, operation: () => Promise<T>): Promise<T> {
  return operation().catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
}

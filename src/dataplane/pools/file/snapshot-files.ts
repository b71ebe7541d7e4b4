/**
 * Reads and writes the directories of snapshots: `POOL/snapshots-VOLUME-ID/NAME/`, with the data and its
 * description. No target sees them. Each appears and disappears by one rename, so none is ever half there.
 */
import { lstat, mkdir, readdir, rename, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { failPoint } from '../../../lib/fail-points.js';
import { syncPath, unlessMissing } from '../../../lib/files.js';
import { joinPaths } from '../../../lib/paths.js';
import { parseSnapshotName, SNAPSHOT_NAME } from '../../../lib/snapshot-names.js';
import type { HostPaths } from '../../host-paths.js';
import { missingSnapshot, onlyNamed, type Snapshot, type SnapshotLabel, takenName } from '../snapshots.js';
import type { ReplicaKey } from '../pool.js';
import {
  BACKING_FILE,
  backingFile,
  newUnfinishedDirectory,
  snapshotsDirectory,
  volumeOfUnfinished,
} from './layout.js';
import { mayHaveOtherNames } from './identity.js';
import { eraseDirectory } from './keeper-jobs.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { identify, readFromPool } from './pool-directory.js';
import {
  DESCRIPTION_FILE,
  forgetDescriptions,
  readSnapshotDescription,
  encodeDescription,
} from './snapshot-descriptions.js';
import type { StagingArea } from './staging.js';

/**
 * The new data of a rollback. While the directory of a snapshot has this file, the snapshot does not exist
 * yet (rollback.ts).
 */
export const NEXT_FILE = 'next.img';
/** A disk that hangs blocks this many threads of the plugin. */
const READS_AT_ONCE = 4;

/** What the directory of a snapshot says. */
export interface SnapshotEntry {
  readonly snapshot: Snapshot;
  /**
   * True if the directory is not a snapshot: a rollback has not switched the data yet, or has made this file
   * the live data.
   */
  readonly isPending: boolean;
  /** If a rollback has kept this data: the generation that it had. */
  readonly replacedGeneration?: number | undefined;
}

/**
 * Returns the directory of a snapshot, as a path of the plugin.
 * @throws `invalid_argument` for a name that would lead elsewhere
 */
export function directoryOf(paths: HostPaths, replica: ReplicaKey, name: string): string {
  return path.join(paths.view(snapshotsDirectory(paths, replica)), parseSnapshotName(name));
}

/**
 * Reads the directories of all snapshots of a replica, the oldest first. A command on a project does that
 * many times for each volume, so a snapshot usually costs only one call to the disk.
 */
export function readEntries(paths: HostPaths, replica: ReplicaKey, only?: string): Promise<SnapshotEntry[]> {
  const directory = paths.view(snapshotsDirectory(paths, replica));
  const live = paths.view(backingFile(paths, replica));
  return readFromPool(replica.pool, async (advance) => {
    // Skips directories that no command could name, such as a user's copy `first~`.
    const listed = (await unlessMissing(readdir(directory, { withFileTypes: true }))) ?? [];
    const all = listed.filter((found) => found.isDirectory() && SNAPSHOT_NAME.test(found.name));
    forgetDescriptions(directory, new Set(all.map(({ name }) => name)));
    const names = onlyNamed(all, only).map(({ name }) => name);
    const mayBeLive = names.length > 0 && (await mayHaveOtherNames(live));
    const entries: SnapshotEntry[] = [];
    await forEachConcurrently(names, READS_AT_ONCE, async (name) => {
      const own = joinPaths(directory, name);
      const entry = await (mayBeLive ? readEntryIn(own, live) : describeEntry(own));
      advance();
      if (entry !== null) entries.push(entry);
    });
    return entries.sort(byAge);
  });
}

/** Snapshots that a user has copied, or whose description is damaged, can have the same number. */
function byAge({ snapshot: one }: SnapshotEntry, { snapshot: other }: SnapshotEntry): number {
  return one.sequence - other.sequence || (one.name < other.name ? -1 : 1);
}

/** Lists the snapshots of a replica, the oldest first. */
export async function readSnapshots(
  paths: HostPaths,
  replica: ReplicaKey,
  only?: string,
): Promise<Snapshot[]> {
  const entries = await readEntries(paths, replica, only);
  return entries.filter(({ isPending }) => !isPending).map(({ snapshot }) => snapshot);
}

async function readEntry(paths: HostPaths, replica: ReplicaKey, name: string): Promise<SnapshotEntry | null> {
  const [directory, live] = [directoryOf(paths, replica, name), paths.view(backingFile(paths, replica))];
  return readFromPool(replica.pool, () => readEntryIn(directory, live));
}

/** @param live the backing file of the volume */
async function readEntryIn(directory: string, live: string): Promise<SnapshotEntry | null> {
  const entry = await describeEntry(directory);
  if (entry === null || entry.isPending) return entry;
  return { ...entry, isPending: await isSameFile(path.join(directory, BACKING_FILE), live) };
}

async function isSameFile(file: string, other: string): Promise<boolean> {
  const found = await unlessMissing(lstat(file));
  if (found === null || found.nlink === 1) return false;
  const identity = await identify(file);
  return identity !== null && identity === (await identify(other));
}

async function describeEntry(directory: string): Promise<SnapshotEntry | null> {
  const name = path.basename(directory);
  const found = await readSnapshotDescription(directory);
  if (found === undefined) return describeByData(directory, name);
  const { replacedGeneration, name: givenName = name, ...described } = found;
  const isPending =
    replacedGeneration !== undefined &&
    (await unlessMissing(lstat(joinPaths(directory, NEXT_FILE)))) !== null;
  const snapshot = { name, ...described };
  return { snapshot: givenName === name ? snapshot : asManual(snapshot), isPending, replacedGeneration };
}

/**
 * A user who copies or renames a snapshot wants to keep it, so it must not belong to a schedule, project or
 * operation any more.
 */
function asManual(snapshot: Snapshot): Snapshot {
  return { ...snapshot, kind: 'manual', operation: '', periods: undefined, project: undefined };
}

/**
 * A damaged description must not hide good data. Such a snapshot counts as the oldest one, and no schedule
 * removes it.
 */
async function describeByData(directory: string, name: string): Promise<SnapshotEntry | null> {
  const data = await unlessMissing(lstat(path.join(directory, BACKING_FILE)));
  if (data === null) return null;
  const snapshot: Snapshot = {
    name,
    kind: 'manual',
    createdAt: data.mtime.toISOString(),
    operation: '',
    sequence: 0,
    sizeBytes: data.size,
    allocatedBytes: data.blocks * 512,
    isCopy: true,
  };
  return { snapshot, isPending: (await unlessMissing(lstat(joinPaths(directory, NEXT_FILE)))) !== null };
}

export interface SnapshotData {
  /** A path of the plugin. */
  readonly file: string;
  readonly snapshot: Snapshot;
}

/**
 * Finds the data of a snapshot, and checks that it is complete.
 * @throws `not_found`; `conflict` if somebody has deleted or shortened it
 */
export async function findData(paths: HostPaths, replica: ReplicaKey, name: string): Promise<SnapshotData> {
  const entry = await readEntry(paths, replica, name);
  if (entry === null || entry.isPending) throw missingSnapshot(name);
  const { sizeBytes } = entry.snapshot;
  const file = path.join(directoryOf(paths, replica, name), BACKING_FILE);
  const found = await readFromPool(replica.pool, () => unlessMissing(lstat(file)));
  if (found?.isFile() === true && found.size === sizeBytes) return { file, snapshot: entry.snapshot };
  const shown = path.join(snapshotsDirectory(paths, replica), name, BACKING_FILE);
  throw new AppError(
    'conflict',
    `snapshot ${name} is damaged: ${shown} is missing, or does not have ${String(sizeBytes)} bytes. Restore the file, or choose ` +
      'another snapshot',
  );
}

/**
 * Returns the snapshot that the operation of a label has already made, if any.
 * @throws `conflict` if another operation has made one with this name
 */
export async function findOwnEntry(
  paths: HostPaths,
  replica: ReplicaKey,
  { name, operation }: SnapshotLabel,
): Promise<SnapshotEntry | null> {
  const entry = await readEntry(paths, replica, name);
  if (entry === null || entry.isPending) return null;
  if (entry.snapshot.operation !== operation) throw takenName(name);
  return entry;
}

/** A directory with synced data, which is to become a snapshot. */
export interface Draft {
  /** A path of the plugin. */
  readonly directory: string;
  readonly label: SnapshotLabel;
  readonly isCopy: boolean;
  readonly replacedGeneration?: number;
}

/**
 * Makes a draft the newest snapshot of its replica. No other call may change the snapshots of the replica
 * meanwhile.
 */
export async function publish(paths: PoolPaths, replica: ReplicaKey, draft: Draft): Promise<Snapshot> {
  const { directory, label, isCopy, replacedGeneration } = draft;
  const { pool } = replica;
  const destination = directoryOf(paths, replica, label.name);
  const entries = await readEntries(paths, replica);
  const sequence = (entries.at(-1)?.snapshot.sequence ?? 0) + 1;
  const { size, blocks } = await readFromPool(pool, () => lstat(path.join(directory, BACKING_FILE)));
  const snapshot = { ...label, sequence, sizeBytes: size, allocatedBytes: blocks * 512, isCopy };
  if (entries.some((entry) => !entry.isPending && entry.snapshot.name === label.name))
    throw takenName(label.name);
  // A directory with this name is not a snapshot, but a leftover of a rollback or of a deletion in a full
  // pool.
  await eraseSnapshot(paths, replica, label.name);
  const write = async () => {
    const text = encodeDescription({ ...snapshot, replacedGeneration });
    await writeFile(path.join(directory, DESCRIPTION_FILE), text, { mode: 0o600, flush: true });
    await syncPath(directory);
    await mkdir(path.dirname(destination), { mode: 0o700 }).catch((reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
    });
    await failPoint('before snapshot rename');
    await rename(directory, destination);
    await failPoint('after snapshot rename');
  };
  await writeToPool(paths, pool, write, 'sync');
  await syncSnapshots(paths, replica);
  return snapshot;
}

/** Syncs the directories that list the snapshots of a replica. */
export function syncSnapshots(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  const directory = paths.view(snapshotsDirectory(paths, replica));
  const sync = async () => {
    await unlessMissing(syncPath(directory));
    await syncPath(path.dirname(directory));
  };
  return writeToPool(paths, replica.pool, sync, 'sync');
}

/**
 * Takes a snapshot out of the list for good, and returns the directory that is still to be erased. In a pool
 * that is too full for a rename, it deletes the snapshot in its place.
 */
export async function withdraw(paths: PoolPaths, replica: ReplicaKey, name: string): Promise<string> {
  const directory = directoryOf(paths, replica, name);
  return moveAside(paths, replica, directory, async () => {
    // Deletes the data before the description. Data without a description would count as a snapshot, even
    // that of a pending rollback.
    await rm(path.join(directory, BACKING_FILE), { force: true });
    await rm(directory, { recursive: true, force: true });
  });
}

/** Deletes a snapshot, and waits until its data is gone. */
export async function eraseSnapshot(paths: PoolPaths, replica: ReplicaKey, name: string): Promise<void> {
  await eraseDirectory(paths, replica.pool, await withdraw(paths, replica, name));
}

/**
 * Deletes all snapshots and staging directories of a replica.
 * @param spared its open directories are kept. Pass it if the volume still exists, because a backup may still
 * read its private copy
 */
export async function eraseSnapshots(
  paths: PoolPaths,
  replica: ReplicaKey,
  spared?: StagingArea,
): Promise<void> {
  const { pool, volumeId } = replica;
  const directory = paths.view(snapshotsDirectory(paths, replica));
  await moveAside(paths, replica, directory, () => eraseDirectory(paths, pool, directory));
  forgetDescriptions(directory, new Set());
  const parent = path.dirname(directory);
  for (const name of (await readFromPool(pool, () => unlessMissing(readdir(parent)))) ?? [])
    if (volumeOfUnfinished(name) === volumeId && spared?.isBusy(name) !== true)
      await eraseDirectory(paths, pool, path.join(parent, name));
}

/**
 * Renames a directory to a staging directory, which a later sweep erases. A missing directory counts as
 * moved.
 */
export async function moveAside(
  paths: PoolPaths,
  replica: ReplicaKey,
  directory: string,
  deleteInPlace: () => Promise<void>,
): Promise<string> {
  const { pool } = replica;
  const aside = paths.view(newUnfinishedDirectory(paths, replica));
  if ((await readFromPool(pool, () => unlessMissing(lstat(directory)))) === null) return aside;
  const move = async () => {
    await failPoint('before snapshot withdrawal');
    await unlessMissing(rename(directory, aside)).catch(async (reason: unknown) => {
      if (!['ENOSPC', 'EDQUOT'].includes((reason as NodeJS.ErrnoException).code ?? '')) throw reason;
      await deleteInPlace();
    });
    await failPoint('after snapshot withdrawal');
  };
  await writeToPool(paths, pool, move, 'sync');
  // Otherwise a power failure could bring the snapshot back without its data.
  await syncSnapshots(paths, replica);
  return aside;
}

/**
 * Returns how much space a replica takes together with its snapshots. If they share blocks, that is only a
 * lower bound: to find out what each has alone would mean to read all of their extents.
 */
export async function addSnapshotBytes(
  paths: HostPaths,
  replica: ReplicaKey,
  ownBytes: number,
): Promise<number> {
  let [copiedBytes, sharedBytes] = [0, ownBytes];
  for (const { isCopy, allocatedBytes } of await readSnapshots(paths, replica)) {
    if (isCopy) copiedBytes += allocatedBytes;
    else sharedBytes = Math.max(sharedBytes, allocatedBytes);
  }
  return copiedBytes + sharedBytes;
}

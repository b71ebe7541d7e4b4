/**
 * Replaces the data of a replica with that of a snapshot.
 * First, the replaced data is published as a snapshot whose directory also contains the new data
 * (`NEXT_FILE`). A directory with that file does not count as a snapshot. So one rename, of `NEXT_FILE` to
 * the backing file, both switches the data and creates the snapshot. After a crash before the rename, the
 * directory is only a leftover. After a crash after it, only the new generation may be missing.
 * In an exchange, the new data is not a copy but a hard link to the source snapshot's file. A snapshot whose
 * file is the backing file does not count either, so the same rename also removes that snapshot. Nothing
 * changes its file before the rename.
 */
import { constants, link, lstat, open, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { syncPath } from '../../../lib/files.js';
import { openUntrusted } from '../../../lib/untrusted-files.js';
import type { Mounter } from '../../mounts/mounter.js';
import type { ReplicaRollback, Snapshot } from '../snapshots.js';
import { LostDataError, type Replica, type ReplicaKey } from '../pool.js';
import { raiseGeneration, readPlausibleGeneration } from './generation.js';
import { readBackingSize, removeSecondName } from './identity.js';
import { copyFile } from './keeper-jobs.js';
import { BACKING_FILE, backingDirectory, backingFile } from './layout.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { identify, onPool, readFromPool } from './pool-directory.js';
import {
  directoryOf,
  eraseSnapshot,
  findData,
  findOwnEntry,
  NEXT_FILE,
  publish,
  readEntries,
} from './snapshot-files.js';
import { checkBacking, requirePoolOf } from './verification.js';
import type { StagedItems, Staged, StagingArea } from './staging.js';

export interface RollbackParts {
  readonly paths: PoolPaths;
  readonly mounter: Pick<Mounter, 'canShareBlocks' | 'countBlocks' | 'lockFile'>;
  readonly staging: StagingArea;
  /** By volume ID. */
  readonly prepared: StagedItems<NextData>;
}

/** The new data of a rollback, complete and on the disk. */
export interface NextData extends Staged {
  /** Identifies the snapshot, size and provisioning for which the data was built. */
  readonly recipe: string;
}

/** Rolls a replica back (`Snapshots.rollBack`). No other call may change its snapshots meanwhile. */
export async function rollBack(
  ctx: Ctx,
  parts: RollbackParts,
  replica: Replica,
  rollback: ReplicaRollback,
): Promise<number> {
  const { paths } = parts;
  await requirePoolOf(paths, replica);
  const earlier = await findOwnEntry(paths, replica, rollback.kept);
  const generation = await readPlausibleGeneration(paths, replica);
  if (earlier === null) {
    await dropPendingRollbacks(paths, replica);
    await switchData(ctx, parts, replica, { ...rollback, generation });
  }
  const sync = async () => {
    await syncPath(paths.view(backingDirectory(paths, replica)));
    await syncPath(directoryOf(paths, replica, rollback.kept.name));
  };
  await writeToPool(paths, replica.pool, sync, 'sync');
  await parts.prepared.discard(replica.volumeId);
  const kept = await findOwnEntry(paths, replica, rollback.kept);
  if (kept?.snapshot.exchangedWith !== undefined) await finishExchange(paths, replica, kept.snapshot);
  const isRaised = generation > (earlier?.replacedGeneration ?? generation);
  return isRaised ? generation : raiseGeneration(paths, replica);
}

/**
 * Removes the directory of the exchanged snapshot, and extends its file, which still has the size from the
 * time of the snapshot.
 */
async function finishExchange(paths: PoolPaths, replica: Replica, kept: Snapshot): Promise<void> {
  await dropPendingRollbacks(paths, replica);
  await failPoint('before growth of exchanged data');
  const sizeBytes = Math.max(kept.sizeBytes, replica.sizeBytes);
  const grow = async () => {
    const live = paths.view(backingFile(paths, replica));
    await using file = await openUntrusted(live, constants.O_WRONLY);
    if ((await file.stat()).size < sizeBytes) await file.truncate(sizeBytes);
    await file.sync();
  };
  await writeToPool(paths, replica.pool, grow, 'sync');
}

/**
 * Checks a snapshot for an exchange (`Snapshots.exchangeClaim`). No rollback of the replica may run
 * meanwhile.
 */
export async function exchangeClaim(
  parts: RollbackParts,
  replica: Replica,
  name: string,
): Promise<number | null> {
  const { paths, mounter, staging } = parts;
  const { pool } = replica;
  const { source } = await readNextDataSource(paths, replica, name);
  // Leftovers of a crash take space, and may contain hard links to both files.
  await dropPendingRollbacks(paths, replica);
  await staging.sweep(pool);
  // If somebody has copied the snapshot with hard links, containers would also write into that copy.
  if ((await readFromPool(pool, () => lstat(source))).nlink > 1) return null;
  if (!(await onPool(pool, () => mounter.canShareBlocks(path.dirname(source))))) return 0;
  // The pool has reserved only the space to overwrite the blocks that the live data shares. The live data is
  // counted first, because running writers lower both counts.
  const count = (file: string) => mounter.countBlocks(file).catch(() => null);
  const live = await count(paths.view(backingFile(paths, replica)));
  const next = await count(source);
  if (live === null || next === null) return null;
  // Even a single snapshot can seem to share more: xfs on Linux 7.3 reports some blocks as shared until the
  // pool is mounted again.
  return next.shared <= live.shared ? 0 : next.shared;
}

/**
 * Deletes the directories that rollbacks have left, and that are no snapshots. No rollback of the replica may
 * run meanwhile.
 */
export async function dropPendingRollbacks(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  for (const { isPending, snapshot } of await readEntries(paths, replica))
    if (isPending) await eraseSnapshot(paths, replica, snapshot.name);
}

/**
 * Frees all blocks of the live data (`Snapshots.wipe`). A crash can leave it too small, which a rollback
 * accepts.
 */
export async function wipe(ctx: Ctx, { paths, mounter }: RollbackParts, replica: Replica): Promise<void> {
  await requirePoolOf(paths, replica);
  const live = paths.view(backingFile(paths, replica));
  await using _ = await mounter.lockFile(ctx, live);
  const free = async () => {
    await using file = await open(live, constants.O_WRONLY | constants.O_NOFOLLOW);
    const { size } = await file.stat();
    await file.truncate(0);
    await file.truncate(Math.max(size, replica.sizeBytes));
    await file.sync();
  };
  await writeToPool(paths, replica.pool, free, 'sync');
}

/** Replaces the backing file with a copy (`Snapshots.renewFile`). A crash leaves one of the two. */
export async function renewFile(
  ctx: Ctx,
  { paths, staging }: RollbackParts,
  replica: Replica,
  abandonDevice: () => Promise<void>,
): Promise<void> {
  const { pool, isThick, sizeBytes: minBytes } = replica;
  await requirePoolOf(paths, replica);
  const source = paths.view(backingFile(paths, replica));
  await using staged = await staging.open(replica);
  const { directory } = staged;
  const mode = isThick ? 'thick' : 'share';
  await (await copyFile(ctx, paths, { pool, source, directory, mode, minBytes })).synced(ctx);
  await abandonDevice();
  await removeSecondName(paths, replica);
  const replace = async () => {
    await using former = await openUntrusted(source, constants.O_WRONLY);
    await rename(path.join(directory, BACKING_FILE), source);
    await syncPath(path.dirname(source));
    // The device would keep these blocks for as long as a program has its file system.
    if ((await former.stat()).nlink === 0) await former.truncate(0);
  };
  await writeToPool(paths, pool, replace, 'sync');
  // A target takes a new file of the same generation for a replaced one.
  await raiseGeneration(paths, replica);
}

interface Switch extends ReplicaRollback {
  /** The generation of the data that is replaced. */
  readonly generation: number;
}

/** The source and the size from which the new data of a rollback must be built. */
interface NextDataSource {
  readonly source: string;
  readonly minBytes: number;
  readonly recipe: string;
}

/**
 * Accepts live data that is overwritten, outdated or too small: a rollback is the remedy for that, and it
 * keeps the data.
 */
async function readNextDataSource(paths: PoolPaths, replica: Replica, name: string): Promise<NextDataSource> {
  await requirePoolOf(paths, replica);
  const { file, snapshot } = await findData(paths, replica, name);
  const presentBytes = await readBackingSize(paths, replica);
  if (presentBytes === null)
    await checkBacking(paths, replica).catch((reason: unknown) => {
      throw new LostDataError(AppError.from(reason).message);
    });
  const minBytes = Math.max(presentBytes ?? 0, replica.sizeBytes);
  return { source: file, minBytes, recipe: JSON.stringify([snapshot, minBytes, replica.isThick]) };
}

/** Builds the new data of a rollback beside the live data. */
export async function buildNextData(
  ctx: Ctx,
  { paths, staging }: RollbackParts,
  replica: Replica,
  { name, progress }: Omit<ReplicaRollback, 'kept'>,
): Promise<NextData> {
  const { pool } = replica;
  const { source, minBytes, recipe } = await readNextDataSource(paths, replica, name);
  const mode = replica.isThick ? 'thick' : 'share';
  return staging.build(replica, async (directory) => {
    const copy = await copyFile(ctx, paths, { pool, source, directory, mode, minBytes, progress });
    await copy.synced(ctx);
    const nameNext = () => rename(path.join(directory, BACKING_FILE), path.join(directory, NEXT_FILE));
    await writeToPool(paths, pool, nameNext);
    return { recipe };
  });
}

/**
 * Uses the prepared data only if it still fits: the replica may have grown, or another snapshot may have
 * taken the name.
 */
async function takeNextData(
  ctx: Ctx,
  parts: RollbackParts,
  replica: Replica,
  wanted: Switch,
): Promise<NextData> {
  const { paths, staging } = parts;
  const { recipe, source } = await readNextDataSource(paths, replica, wanted.name);
  const prepared = parts.prepared.take(replica.volumeId);
  if (wanted.kept.exchangedWith !== undefined) {
    await prepared?.stagingDirectory[Symbol.asyncDispose]();
    return staging.build(replica, async (directory) => {
      await writeToPool(paths, replica.pool, () => link(source, path.join(directory, NEXT_FILE)));
      return { recipe };
    });
  }
  if (prepared?.recipe === recipe) return prepared;
  await prepared?.stagingDirectory[Symbol.asyncDispose]();
  return buildNextData(ctx, parts, replica, wanted);
}

async function switchData(ctx: Ctx, parts: RollbackParts, replica: Replica, wanted: Switch): Promise<void> {
  const { paths, mounter } = parts;
  const { pool } = replica;
  const { kept } = wanted;
  // Checks this first, because it explains missing data better than a failed lock does.
  await readNextDataSource(paths, replica, wanted.name);
  const live = paths.view(backingFile(paths, replica));
  await using lock = await mounter.lockFile(ctx, live);
  await using stagingDirectory = (await takeNextData(ctx, parts, replica, wanted)).stagingDirectory;
  const { directory } = stagingDirectory;
  // After the switch, the second name of the replaced file would look like the only copy of what containers
  // have written.
  await removeSecondName(paths, replica);
  const isCopy = await keepLiveData(ctx, parts, replica, { directory, identity: lock.identity });
  try {
    await publish(paths, replica, { directory, label: kept, isCopy, replacedGeneration: wanted.generation });
    await failPoint('before rollback switch');
    await writeToPool(paths, pool, () =>
      rename(path.join(directoryOf(paths, replica, kept.name), NEXT_FILE), live),
    );
  } catch (reason) {
    await dropPendingRollbacks(paths, replica).catch((err: unknown) => {
      ctx.log.warn({ volumeId: replica.volumeId, err }, 'cannot free the space of a failed rollback');
    });
    throw reason;
  }
  await failPoint('after rollback switch');
}

interface KeepRequest {
  /** The directory that receives the live data. */
  readonly directory: string;
  /** Identifies the file that is locked. */
  readonly identity: string;
}

/**
 * Returns true if the kept data shares no blocks. Where the pool cannot share them, the live file itself is
 * kept, to save a copy.
 */
async function keepLiveData(
  ctx: Ctx,
  { paths, mounter }: RollbackParts,
  replica: Replica,
  { directory, identity }: KeepRequest,
): Promise<boolean> {
  const { pool } = replica;
  const source = paths.view(backingFile(paths, replica));
  const canShare = await onPool(pool, () => mounter.canShareBlocks(directory));
  const keepFile = () => linkIfAlone(source, path.join(directory, BACKING_FILE), identity);
  if (!canShare && (await writeToPool(paths, pool, keepFile, 'sync'))) return true;
  const copy = await copyFile(ctx, paths, { pool, source, directory, mode: 'share' });
  await copy.synced(ctx);
  // A thick replica shares no blocks with its snapshots. Only the live file shares blocks with this copy, and
  // it is about to be replaced.
  return !copy.isShared || replica.isThick;
}

/**
 * Gives the live file a second name. Returns false if the pool has no hard links, or if the file has another
 * name, through which a target could change the snapshot. It checks the new name, because a target can
 * replace the old one at any time.
 */
async function linkIfAlone(live: string, kept: string, identity: string): Promise<boolean> {
  await link(live, kept).catch(() => undefined);
  if ((await identify(kept)) === identity && (await lstat(kept)).nlink === 2) {
    await syncPath(kept);
    return true;
  }
  await rm(kept, { force: true });
  return false;
}

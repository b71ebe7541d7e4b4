/** A file pool: a directory of this host. The data of each replica is one sparse file, its backing file. */
import { constants } from 'node:fs';
import { readdir } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { removeDurably } from '../../../lib/files.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { openUntrusted, pathOfOpenFile } from '../../../lib/untrusted-files.js';
import { mustSucceed, reportsErrno, reportsUnsupported, runCommand } from '../../command.js';
import type { Mounter } from '../../mounts/mounter.js';
import { rejectNewVolumeInMemory } from './disks/memory.js';
import { VOLUME_ID } from '../../volume-id.js';
import { reserveOf } from '../pool-space.js';
import type { MoveMarks } from '../move-marks.js';
import type { Pool, Replica, StoredReplica, ReplicaKey } from '../pool.js';
import type { PoolKind } from '../pools.js';
import { FileClaims, type FileClaimsOptions } from './claims.js';
import { FileSnapshots, type SnapshotMounter } from './file-snapshots.js';
import { FileTransfers } from './file-transfers.js';
import { raiseGeneration, readPlausibleGeneration } from './generation.js';
import { readBackingSize, withSecondName } from './identity.js';
import { IncomingFiles } from './incoming-files.js';
import {
  backingFile,
  backingDirectory,
  movedDirectory,
  parseMovedName,
  parseTrashName,
  snapshotsDirectory,
  volumeOfIncoming,
  volumeOfSnapshots,
} from './layout.js';
import { createMoveMarks, deleteMoved, listMoved } from './move-marks.js';
import { rejectOtherDevice } from './other-devices.js';
import { requireDisk, requireData } from './pool-identity.js';
import { probePool, type PoolPaths } from './pool-probe.js';
import {
  checkPool,
  onPool,
  poolError,
  requireDirectory,
  diskOf,
  readPoolNames,
  rejectFailedPool,
} from './pool-directory.js';
import type { HostPaths } from '../../host-paths.js';
import { createReplicaDirectory } from './replica-directory.js';
import { eraseSnapshots } from './snapshot-files.js';
import {
  awaitRelease,
  deleteFromTrash,
  findInTrash,
  listTrash,
  moveToTrash,
  purge,
  restoreFromTrash,
} from './trash.js';
import { readHead, readUsage, usedBytes } from './usage.js';
import { checkBacking, requirePoolOf, verify } from './verification.js';
import { StagingArea } from './staging.js';

export interface FilePoolOptions {
  readonly paths: PoolPaths;
  readonly mounter: Pick<Mounter, 'fileOf' | 'growFile' | 'trimFile'> &
    FileClaimsOptions['mounter'] &
    SnapshotMounter;
}

export function createFilePools(options: FilePoolOptions): PoolKind {
  const { mounter, paths } = options;
  const claims = new FileClaims(options);
  const staging = new StagingArea(paths);
  const parts: Parts = {
    claims,
    snapshots: new FileSnapshots({ mounter, paths, staging }, claims),
    transfers: new FileTransfers({ mounter, paths, staging, claims }),
    moveMarks: createMoveMarks(paths, claims, staging),
  };
  return { names: () => readPoolNames(paths), of: (name) => createFilePool(name, options, parts) };
}

/** These objects keep locks and unfinished work in memory, so all pools share them. */
interface Parts {
  readonly claims: FileClaims;
  readonly snapshots: FileSnapshots;
  readonly transfers: FileTransfers;
  readonly moveMarks: MoveMarks;
}

function createFilePool(name: string, options: FilePoolOptions, parts: Parts): Pool {
  const { paths } = options;
  const { claims, moveMarks, snapshots, transfers } = parts;
  return {
    name,
    hasHost: true,
    isRemote: false,
    disk: () => diskOf(paths, name),
    requireData: () => requireData(paths, name),
    requireDisk: () => requireDisk(paths, name),
    requireSpace: () => requireSpace(paths, name),
    // Only an attempt shows whether the file system can reserve space.
    rejectUnsupported: () => undefined,
    sharesBlocks: () => snapshots.sharesBlocks(name),
    estimateSnapshot: (dataBytes) => snapshots.estimateIn(name, dataBytes),
    recountClaims: () => claims.recount(name),
    list: () => listReplicas(paths, name),
    listTrash: async () =>
      Promise.all((await listTrash(paths, name)).map((data) => claims.withoutShared(data))),
    listMoved: () => listMoved(paths, name),
    listIncoming: () => listIncoming(paths, name),
    claims,
    snapshots,
    transfers,
    moveMarks,
    async create(ctx, replica, format) {
      await createBacking(ctx, paths, replica);
      const isFormatted = await format(paths.view(backingFile(paths, replica)));
      // Allocates after mkfs, because `makeBeforeFirstMount` skips a file that already has blocks.
      if (replica.isThick) await allocateBacking(ctx, paths, replica);
      return isFormatted;
    },
    async sizeOf(replica) {
      await paths.awaitMounts(backingDirectory(paths, replica));
      return readBackingSize(paths, replica);
    },
    grow: (ctx, replica, sizeBytes) => grow(ctx, options, replica, sizeBytes),
    verify: (replica) => verify(paths, replica),
    maintain(ctx, replica) {
      // Runs in the background, because it can take long. Starts before the checks, because leftovers may be
      // what fills the pool.
      void snapshots.tidy(ctx, replica);
      return maintain(ctx, options, replica);
    },
    usage: (replica) => readUsage(paths, replica),
    allocatedBytes: async (replica) => (await usedBytes(paths, replica)) ?? null,
    readHead: (replica) => readHead(paths, replica),
    delete: (replica) => deleteBacking(paths, replica).then(() => claims.drop(replica)),
    async trash(replica, label) {
      await claims.noteShared(replica);
      await moveToTrash(paths, replica, label);
      await claims.forget(replica);
    },
    async restore(replica) {
      await restoreFromTrash(paths, replica);
      await claims.recount(replica.pool);
    },
    purge: (replica) => purge(paths, replica).then(() => claims.drop(replica)),
    awaitRelease: (ctx, release) => awaitRelease(ctx, paths, name, release),
    findInTrash: (replica) => findInTrash(paths, replica),
  };
}

async function grow(
  ctx: Ctx,
  options: FilePoolOptions,
  replica: Replica,
  sizeBytes: number,
): Promise<number> {
  const { paths, mounter } = options;
  await verify(paths, replica);
  try {
    return await extendBacking(ctx, options, replica, sizeBytes);
  } catch (reason) {
    // This attempt, or one before a crash, may have reserved blocks for the size that is refused now.
    if (replica.isThick && hasCode(reason, 'no_space', 'invalid_argument'))
      await withSecondName(paths, replica, (file) => mounter.trimFile(ctx, file)).catch((err: unknown) => {
        ctx.log.warn({ volumeId: replica.volumeId, err }, 'cannot free the space of a refused growth');
      });
    throw reason;
  }
}

async function extendBacking(
  ctx: Ctx,
  { paths, mounter }: FilePoolOptions,
  replica: Replica,
  sizeBytes: number,
): Promise<number> {
  const { pool } = replica;
  const isSmaller = ((await readBackingSize(paths, replica)) ?? 0) < sizeBytes;
  // The file takes no more space, but its file system needs some to grow.
  if (isSmaller) await requireSpace(paths, pool);
  await probePool(paths, pool, 'sync');
  // Before the size changes, because that cannot be undone.
  if (replica.isThick) await allocateBacking(ctx, paths, { ...replica, sizeBytes });
  await failPoint('before backing file growth');
  const extend = (file: string) => mounter.growFile(ctx, file, sizeBytes);
  await withSecondName(paths, replica, extend).catch((reason: unknown) => {
    if (!reportsErrno(reason, 'EFBIG')) throw reason;
    const text = `the file system of pool ${pool} cannot store a file of ${formatSize(sizeBytes)}: choose a smaller size`;
    throw new AppError('invalid_argument', text, { cause: reason });
  });
  const generation = await readPlausibleGeneration(paths, replica);
  const wasInterrupted = sizeBytes > replica.sizeBytes && generation === replica.generation;
  return isSmaller || wasInterrupted ? raiseGeneration(paths, replica) : generation;
}

async function requireSpace(paths: HostPaths, pool: string): Promise<void> {
  await checkPool(paths, pool);
  await requireDisk(paths, pool);
}

async function maintain(ctx: Ctx, { paths, mounter }: FilePoolOptions, replica: Replica): Promise<void> {
  const { pool } = replica;
  await rejectOtherDevice({ paths, mounter }, replica);
  await requirePoolOf(paths, replica);
  await checkBacking(paths, replica);
  await rejectFailedPool(paths, pool);
  if (replica.isThick)
    await allocateBacking(ctx, paths, replica).catch((reason: unknown) => rethrowLostSpace(pool, reason));
  await requireSpace(paths, pool);
}

/**
 * Leaves out the numbers of the original message, because each change of this text is written into shared
 * state.
 */
function rethrowLostSpace(pool: string, reason: unknown): never {
  if (!hasCode(reason, 'no_space')) throw reason;
  const text =
    `the volume has provision=thick, but has lost disk space (fstrim, a copy of its backing file, or a rollback without room for a ` +
    `copy), and pool ${pool} has too little to give it back: free some space on its disk, or remove snapshots that you no longer need`;
  throw new AppError('no_space', text, { cause: reason });
}

async function listReplicas(paths: HostPaths, pool: string): Promise<StoredReplica[]> {
  const replicas: StoredReplica[] = [];
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
  for (const volumeId of names.filter((name) => VOLUME_ID.test(name)))
    replicas.push({ pool, volumeId, location: backingDirectory(paths, { pool, volumeId }) });
  const marked = names.flatMap((name) => parseMovedName(pool, name) ?? []);
  for (const moved of marked)
    replicas.push({ pool, volumeId: moved.volumeId, location: movedDirectory(paths, moved) });
  // Snapshots whose replica somebody has deleted by hand still take space.
  const owners = new Set(
    names.map((name) => (parseTrashName(name) ?? parseMovedName(pool, name))?.volumeId ?? name),
  );
  for (const volumeId of names.map(volumeOfSnapshots))
    if (volumeId !== null && !owners.has(volumeId))
      replicas.push({ pool, volumeId, location: snapshotsDirectory(paths, { pool, volumeId }) });
  return replicas;
}

async function listIncoming(paths: HostPaths, pool: string): Promise<ReplicaKey[]> {
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
  return names.flatMap((name) => volumeOfIncoming(name) ?? []).map((volumeId) => ({ pool, volumeId }));
}

const MAKE_OR_GROW = constants.O_WRONLY | constants.O_CREAT | constants.O_APPEND;

async function createBacking(
  ctx: Ctx,
  paths: PoolPaths,
  { pool, volumeId, sizeBytes }: Replica,
): Promise<void> {
  await requireSpace(paths, pool);
  await rejectNewVolumeInMemory(paths, pool);
  await createReplicaDirectory(ctx, paths, { pool, volumeId });
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  const handle = await openUntrusted(file, MAKE_OR_GROW).catch((reason: unknown) => {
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
 * Gives the backing file of a thick volume all blocks that it lacks: at first all, later those that were
 * discarded, for example with fstrim. Keeps its data, also while a container uses the volume.
 * @throws `no_space` if the pool has too little space, `unavailable` if its file system cannot reserve space
 */
async function allocateBacking(
  ctx: Ctx,
  paths: PoolPaths,
  { pool, volumeId, sizeBytes }: Replica,
): Promise<void> {
  const missing = async () => sizeBytes - ((await usedBytes(paths, { pool, volumeId })) ?? 0);
  const wanted = await missing();
  if (wanted <= 0) return;
  const space = await requireDirectory(paths, pool);
  await probePool(paths, pool);
  const available = Math.max(0, space.freeBytes - reserveOf(space));
  if (available < wanted)
    throw new AppError(
      'no_space',
      `pool ${pool} has ${formatSize(available)} available, but a volume with provision=thick needs ${formatSize(wanted)} ` +
        'now: free some space on its disk, or choose a smaller size',
    );
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  // fallocate would follow a link that the target puts in place of the file.
  await using handle = await onPool(pool, () => openUntrusted(file, constants.O_RDONLY));
  const range = ['--keep-size', '--length', String(sizeBytes)];
  const result = await runCommand(ctx, 'fallocate', [...range, pathOfOpenFile(handle)]);
  // Some file systems report success, and reserve nothing.
  if (result.code === 0 && (await missing()) <= 0) return;
  if (result.code !== 0 && !reportsUnsupported(result)) mustSucceed('fallocate', result);
  throw new AppError(
    'unavailable',
    `the file system of pool ${pool} cannot reserve space for a volume with provision=thick: choose a pool on ext4, xfs or btrfs`,
  );
}

/** Deletes the data of a replica for good (`Pool.delete`), for callers that have no `Pools`. */
export async function deleteBacking(paths: PoolPaths, { pool, volumeId }: ReplicaKey): Promise<void> {
  await probePool(paths, pool, 'sync');
  await new IncomingFiles(paths, { pool, volumeId }).erase();
  await eraseSnapshots(paths, { pool, volumeId });
  await removeDurably(paths.view(backingDirectory(paths, { pool, volumeId }))).catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
  await deleteFromTrash(paths, { pool, volumeId });
  await deleteMoved(paths, { pool, volumeId });
}

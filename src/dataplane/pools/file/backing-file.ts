/** Creates, grows, checks and deletes the backing file of a replica. */
import { constants } from 'node:fs';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { removeDurably } from '../../../lib/files.js';
import { failPoint } from '../../../lib/fail-points.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { formatSize } from '../../../lib/size.js';
import { openUntrusted, pathOfOpenFile } from '../../../lib/untrusted-files.js';
import { mustSucceed, reportsErrno, reportsUnsupported, runCommand } from '../../command.js';
import type { Mounter } from '../../mounts/mounter.js';
import { rejectNewVolumeInMemory } from './disks/memory.js';
import { reserveOf } from '../pool-space.js';
import type { Replica, ReplicaKey } from '../pool.js';
import { raiseGeneration, readPlausibleGeneration } from './generation.js';
import { readBackingSize, withSecondName } from './identity.js';
import { IncomingFiles } from './incoming-files.js';
import { backingFile, backingDirectory } from './layout.js';
import { deleteMoved } from './move-marks.js';
import { rejectOtherDevice } from './other-devices.js';
import { requireDisk } from './pool-identity.js';
import { probePool, type PoolPaths } from './pool-probe.js';
import { checkPool, onPool, poolError, requireDirectory, rejectFailedPool } from './pool-directory.js';
import type { HostPaths } from '../../host-paths.js';
import { createReplicaDirectory } from './replica-directory.js';
import { eraseSnapshots } from './snapshot-files.js';
import { deleteFromTrash } from './trash.js';
import { usedBytes } from './usage.js';
import { checkBacking, requirePoolOf, verify } from './verification.js';
import { removeDescription } from './volume-descriptions.js';

export interface BackingOptions {
  readonly paths: PoolPaths;
  readonly mounter: Pick<Mounter, 'fileOf' | 'growFile' | 'trimFile'>;
}

const MAKE_OR_GROW = constants.O_WRONLY | constants.O_CREAT | constants.O_APPEND;
/** By the directory of a pool: two thick volumes must not both count on the same free space. */
const allocations = new KeyedMutex();

export async function createBacking(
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
export async function allocateBacking(ctx: Ctx, paths: PoolPaths, replica: Replica): Promise<void> {
  const wanted = await unallocatedBytes(paths, replica);
  if (wanted <= 0) return;
  await allocations.run(paths.view(paths.pool(replica.pool)), ctx.signal, () =>
    allocate(ctx, paths, replica, wanted),
  );
}

async function unallocatedBytes(paths: PoolPaths, replica: Replica): Promise<number> {
  return replica.sizeBytes - ((await usedBytes(paths, replica)) ?? 0);
}

async function allocate(ctx: Ctx, paths: PoolPaths, replica: Replica, wanted: number): Promise<void> {
  const { pool, volumeId, sizeBytes } = replica;
  const space = await requireDirectory(paths, pool);
  await probePool(paths, pool);
  const available = Math.max(0, space.freeBytes - reserveOf(space));
  if (available < wanted)
    throw new AppError(
      'no_space',
      `pool ${pool} has ${formatSize(available)} available, but a volume with provision=thick needs ${formatSize(wanted)} ` +
        'now: free some space on its disk, or choose a smaller size',
    );
  await paths.makeRoom?.(ctx, pool, wanted);
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  // fallocate would follow a link that the target puts in place of the file.
  await using handle = await onPool(pool, () => openUntrusted(file, constants.O_RDONLY));
  const range = ['--keep-size', '--length', String(sizeBytes)];
  const result = await runCommand(ctx, 'fallocate', [...range, pathOfOpenFile(handle)]);
  // Some file systems report success, and reserve nothing.
  if (result.code === 0 && (await unallocatedBytes(paths, replica)) <= 0) return;
  if (result.code !== 0 && !reportsUnsupported(result)) mustSucceed('fallocate', result);
  throw new AppError(
    'unavailable',
    `the file system of pool ${pool} cannot reserve space for a volume with provision=thick: choose a pool on ext4, xfs or btrfs`,
  );
}

export async function growBacking(
  ctx: Ctx,
  options: BackingOptions,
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
  { paths, mounter }: BackingOptions,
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

export async function requireSpace(paths: HostPaths, pool: string): Promise<void> {
  await checkPool(paths, pool);
  await requireDisk(paths, pool);
}

export async function maintainBacking(
  ctx: Ctx,
  { paths, mounter }: BackingOptions,
  replica: Replica,
): Promise<void> {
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

/** Deletes the data of a replica for good (`Pool.delete`), for callers that have no `Pools`. */
export async function deleteBacking(paths: PoolPaths, { pool, volumeId }: ReplicaKey): Promise<void> {
  await probePool(paths, pool, 'sync');
  await new IncomingFiles(paths, { pool, volumeId }).erase();
  await eraseSnapshots(paths, { pool, volumeId });
  await removeDurably(paths.view(backingDirectory(paths, { pool, volumeId }))).catch((reason: unknown) => {
    throw poolError(reason, pool);
  });
  await removeDescription(paths, { pool, volumeId });
  await deleteFromTrash(paths, { pool, volumeId });
  await deleteMoved(paths, { pool, volumeId });
}

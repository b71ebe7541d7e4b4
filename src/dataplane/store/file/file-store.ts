/** The store whose pools are directories of this host. The data of each replica is one sparse file, its backing file. */
import { constants } from 'node:fs';
import { lstat, mkdir, open, rm, statfs, readdir } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { mustRun, mustSucceed, runCommand } from '../../command.js';
import type { Mounter } from '../../mounts/mounter.js';
import { VOLUME_ID } from '../../volume-id.js';
import { reserveOf } from '../pool-space.js';
import {
  type Store,
  type Replica,
  type StoredReplica,
  type ReplicaKey,
  FORGET,
  LostDataError,
} from '../store.js';
import { readBackingSize, rejectReplaced, withSecondName, COPY_OUT } from './identity.js';
import { backingFile, backingDirectory } from './layout.js';
import { rejectOtherDevice } from './other-devices.js';
import { requireDisk } from './pool-disks.js';
import { probePool, type Pools } from './pool-probe.js';
import {
  BTRFS_MAGIC,
  checkPool,
  onPool,
  poolError,
  requirePool,
  checkPoolHasVolumes,
  diskOf,
  rejectFailedPool,
  findPool,
} from './pools.js';
import { exists } from '../../../lib/files.js';
import type { HostPaths } from '../../host-paths.js';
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

export interface FileStoreOptions {
  readonly paths: Pools;
  readonly mounter: Pick<Mounter, 'fileOf' | 'growFile' | 'trimFile'>;
}

export function createFileStore(options: FileStoreOptions): Store {
  const { paths } = options;
  return {
    async create(ctx, replica, format) {
      await createBacking(ctx, paths, replica);
      const isFormatted = await format(paths.view(backingFile(paths, replica)));
      // After mkfs, which takes a file with blocks for one that has data.
      if (replica.isThick) await allocateBacking(ctx, paths, replica);
      return isFormatted;
    },
    async sizeOf(replica) {
      await paths.awaitMounts(backingDirectory(paths, replica));
      return readBackingSize(paths, replica);
    },
    grow: (ctx, replica, sizeBytes) => grow(ctx, options, replica, sizeBytes),
    verify: (replica) => verify(paths, replica),
    maintain: (ctx, replica) => maintain(ctx, options, replica),
    usage: (replica) => readUsage(paths, replica),
    readHead: (replica) => readHead(paths, replica),
    delete: (replica) => deleteBacking(paths, replica),
    trash: (replica, label) => moveToTrash(paths, replica, label),
    restore: (replica) => restoreFromTrash(paths, replica),
    purge: (replica) => purge(paths, replica),
    awaitRelease: (ctx, pool, release) => awaitRelease(ctx, paths, pool, release),
    findInTrash: (replica) => findInTrash(paths, replica),
    listTrash: () => listTrash(paths),
    list: () => listReplicas(paths),
    diskOf: (pool) => diskOf(paths, pool),
    requirePool: (pool) => requireUsedPool(paths, pool),
    async requireDisk(pool) {
      await requirePool(paths, pool);
      await requireDisk(paths, pool);
    },
    requireSpace: (pool) => requireSpace(paths, pool),
  };
}

/** The mountpoint of a pool's disk can still have the trash from the time before the pool got that disk. */
async function requireUsedPool(paths: HostPaths, pool: string): Promise<void> {
  if ((await checkPoolHasVolumes(paths, pool)) === 'trash') await requireDisk(paths, pool);
}

async function verify(paths: HostPaths, replica: Replica): Promise<void> {
  await requireUsedPool(paths, replica.pool);
  // Before the size, because this error names the file that still has the data.
  await rejectReplaced(paths, replica);
  await checkBacking(paths, replica);
}

async function grow(ctx: Ctx, options: FileStoreOptions, replica: Replica, sizeBytes: number): Promise<void> {
  const { paths, mounter } = options;
  await verify(paths, replica);
  try {
    await extendBacking(ctx, options, replica, sizeBytes);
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
  { paths, mounter }: FileStoreOptions,
  replica: Replica,
  sizeBytes: number,
): Promise<void> {
  const { pool } = replica;
  // The file takes no more space, but its file system needs some to grow.
  if (((await readBackingSize(paths, replica)) ?? 0) < sizeBytes) await requireSpace(paths, pool);
  await probePool(paths, pool, 'sync');
  // Before the size changes, because that cannot be undone.
  if (replica.isThick) await allocateBacking(ctx, paths, { ...replica, sizeBytes });
  await failPoint('before backing file growth');
  const extend = (file: string) => mounter.growFile(ctx, file, sizeBytes);
  await withSecondName(paths, replica, extend).catch((reason: unknown) => {
    // The text of EFBIG.
    if (!AppError.from(reason).message.includes('File too large')) throw reason;
    const text = `the file system of pool ${pool} cannot store a file of ${formatSize(sizeBytes)}: choose a smaller size`;
    throw new AppError('invalid_argument', text, { cause: reason });
  });
}

async function requireSpace(paths: HostPaths, pool: string): Promise<void> {
  await checkPool(paths, pool);
  await requireDisk(paths, pool);
}

async function maintain(ctx: Ctx, { paths, mounter }: FileStoreOptions, replica: Replica): Promise<void> {
  const { pool } = replica;
  await rejectOtherDevice({ paths, mounter }, replica);
  await requireUsedPool(paths, pool);
  await checkBacking(paths, replica);
  await rejectFailedPool(paths, pool);
  if (replica.isThick)
    await allocateBacking(ctx, paths, replica).catch((reason: unknown) => rethrowLostSpace(pool, reason));
  await requireSpace(paths, pool);
}

/** Leaves out the numbers of the original message, because each change of this text is written into shared state. */
function rethrowLostSpace(pool: string, reason: unknown): never {
  if (!hasCode(reason, 'no_space')) throw reason;
  const text =
    `the volume has provision=thick, but has lost disk space (fstrim, or a copy of its backing file), and pool ${pool} has too ` +
    'little to give it back: free some space on its disk';
  throw new AppError('no_space', text, { cause: reason });
}

async function listReplicas(paths: HostPaths): Promise<StoredReplica[]> {
  const replicas: StoredReplica[] = [];
  for (const pool of await readdir(paths.view(paths.pools)).catch(() => [])) {
    const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool)))).catch(() => []);
    for (const volumeId of names.filter((name) => VOLUME_ID.test(name)))
      replicas.push({ pool, volumeId, location: backingDirectory(paths, { pool, volumeId }) });
  }
  return replicas;
}

/** Never follows a link, because the file must be in the volume's pool. */
const MAKE_OR_GROW = constants.O_WRONLY | constants.O_CREAT | constants.O_APPEND | constants.O_NOFOLLOW;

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

async function createBacking(ctx: Ctx, paths: Pools, { pool, volumeId, sizeBytes }: Replica): Promise<void> {
  await requireSpace(paths, pool);
  await probePool(paths, pool, 'sync');
  // Not `recursive`: that would create a missing pool, and Node.js would report a read-only pool as missing.
  await mkdir(paths.view(backingDirectory(paths, { pool, volumeId })), { mode: 0o700 }).catch(
    (reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw poolError(reason, pool);
    },
  );
  await rejectLink(
    paths.view(backingDirectory(paths, { pool, volumeId })),
    backingDirectory(paths, { pool, volumeId }),
  );
  await overwriteInPlace(ctx, paths.view(backingDirectory(paths, { pool, volumeId })));
  const file = paths.view(backingFile(paths, { pool, volumeId }));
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
async function allocateBacking(
  ctx: Ctx,
  paths: Pools,
  { pool, volumeId, sizeBytes }: Replica,
): Promise<void> {
  const missing = async () => sizeBytes - ((await usedBytes(paths, { pool, volumeId })) ?? 0);
  const wanted = await missing();
  if (wanted <= 0) return;
  const space = await requirePool(paths, pool);
  await probePool(paths, pool);
  const available = Math.max(0, space.freeBytes - reserveOf(space));
  if (available < wanted)
    throw new AppError(
      'no_space',
      `pool ${pool} has ${formatSize(available)} available, but a volume with provision=thick needs ${formatSize(wanted)} ` +
        'now: free some space on its disk, or choose a smaller size',
    );
  const file = paths.view(backingFile(paths, { pool, volumeId }));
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

/** `Store.delete`, for callers that have no store. */
export async function deleteBacking(paths: Pools, { pool, volumeId }: ReplicaKey): Promise<void> {
  await probePool(paths, pool);
  await rm(paths.view(backingDirectory(paths, { pool, volumeId })), { recursive: true, force: true }).catch(
    (reason: unknown) => {
      throw poolError(reason, pool);
    },
  );
  await deleteFromTrash(paths, { pool, volumeId });
}

function movedToPool(paths: HostPaths, { pool, volumeId }: ReplicaKey, other: string): AppError {
  const text =
    `the volume's backing file ${backingFile(paths, { pool, volumeId })} is missing, but pool ${other} has a directory of the volume. A volume cannot ` +
    `change its pool. If somebody has moved it there, move it back: "mv ${backingDirectory(paths, { pool: other, volumeId })} ${paths.pool(pool)}/"`;
  return new AppError('unavailable', text);
}

/** Containers that use the file are reported before this (`rejectReplaced`). */
function missingDirectory(file: string): AppError {
  const text =
    `the volume's backing file ${file} is missing, and so is its directory: somebody has deleted it, or has restored this host or its ` +
    'pool to a time before the volume was created. Restore the directory if you have a copy. If the data is lost, remove the ' +
    `volume: ${FORGET} NAME`;
  return new LostDataError(text);
}

/** The records are older than the removal of the volume. */
function inTrash({ location }: StoredReplica): AppError {
  const text =
    `the volume's data is in the trash (${location}). The plugin moves it back as soon as it has read the records from etcd: ` +
    '"docker openebs cluster status" shows whether etcd is available';
  return new AppError('unavailable', text);
}

async function rejectMissingDirectory(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  if (await onPool(replica.pool, () => exists(paths.view(backingDirectory(paths, replica))))) return;
  const deleted = await findInTrash(paths, replica);
  throw deleted?.hasData === true ? inTrash(deleted) : missingDirectory(backingFile(paths, replica));
}

/** @throws `unavailable` if the backing file is missing, `conflict` if it is smaller than the record says */
async function checkBacking(paths: HostPaths, { pool, volumeId, sizeBytes }: Replica): Promise<void> {
  const found = await readBackingSize(paths, { pool, volumeId });
  if (found !== null && found >= sizeBytes) return requireDisk(paths, pool);
  const file = backingFile(paths, { pool, volumeId });
  const other = found === null ? await findPool(paths, volumeId).catch(() => undefined) : undefined;
  if (other !== undefined && other !== pool) throw movedToPool(paths, { pool, volumeId }, other);
  if (found === null) await rejectMissingDirectory(paths, { pool, volumeId });
  const problem =
    found === null ? 'is missing' : `has ${String(found)} bytes instead of ${String(sizeBytes)}`;
  throw new AppError(
    found === null ? 'unavailable' : 'conflict',
    `the volume's backing file ${file} ${problem}. Running containers may still have the original file open, and its ` +
      `data is lost when they stop: copy the data out of them first (${COPY_OUT}), then restore the file`,
  );
}

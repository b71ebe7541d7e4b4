import { lstat, mkdir, statfs } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { mustRun } from '../../command.js';
import type { ReplicaKey } from '../pool.js';
import { createGeneration } from './generation.js';
import { backingDirectory } from './layout.js';
import { markPool } from './pool-identity.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { BTRFS_MAGIC, poolError } from './pool-directory.js';

/** Creates the directory of a replica with all but its backing file, or completes an interrupted attempt. */
export async function createReplicaDirectory(ctx: Ctx, paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  const { pool } = replica;
  const directory = backingDirectory(paths, replica);
  await probePool(paths, pool, 'sync');
  await markPool(paths, pool);
  // Not `recursive`: that would create a missing pool, and Node.js would report a read-only pool as missing.
  await mkdir(paths.view(directory), { mode: 0o700 }).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw poolError(reason, pool);
  });
  await rejectLink(paths.view(directory), directory);
  await createGeneration(paths, replica);
  await overwriteInPlace(ctx, paths.view(directory));
}

async function rejectLink(directory: string, hostDirectory: string): Promise<void> {
  if ((await lstat(directory)).isDirectory()) return;
  throw new AppError(
    'conflict',
    `${hostDirectory} is a symbolic link or a file, but must be a directory in the volume's pool: remove the link or file`,
  );
}

/**
 * btrfs writes changed blocks to new places, so a volume in a full pool could not even overwrite its own
 * files. This disables that for an empty file, or for all files that are created in a directory later, and
 * with it their checksums and compression.
 */
export async function overwriteInPlace(ctx: Ctx, file: string): Promise<void> {
  if ((await statfs(file)).type !== BTRFS_MAGIC) return;
  try {
    // It may have inherited the attribute for compression, which excludes the other one.
    await mustRun(ctx, 'chattr', ['-c', file]);
    await mustRun(ctx, 'chattr', ['+C', file]);
  } catch (err) {
    ctx.log.warn({ err, file }, 'the volume needs free space in its pool even to overwrite files');
  }
}

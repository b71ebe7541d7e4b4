/**
 * Makes the data of a new replica from a snapshot. The backing file appears by one rename, when it is
 * complete and on the disk.
 */
import { rename } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { syncPath } from '../../../lib/files.js';
import { formatSize } from '../../../lib/size.js';
import { rejectNewVolumeInMemory } from './disks/memory.js';
import type { CloneSource } from '../snapshots.js';
import type { Replica } from '../pool.js';
import { readBackingSize } from './identity.js';
import { copyFile } from './keeper-jobs.js';
import { BACKING_FILE, backingDirectory, backingFile } from './layout.js';
import { requireDisk } from './pool-identity.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { checkPool, readFromPool } from './pool-directory.js';
import { createReplicaDirectory } from './replica-directory.js';
import { findData } from './snapshot-files.js';
import type { StagingArea } from './staging.js';
import { headOf } from './usage.js';

export interface CloneParts {
  readonly paths: PoolPaths;
  readonly staging: StagingArea;
}

/**
 * Creates the data of a replica from a snapshot (`Snapshots.clone`). No other call may create that replica
 * meanwhile.
 */
export async function clone(ctx: Ctx, parts: CloneParts, replica: Replica, from: CloneSource): Promise<void> {
  const { paths } = parts;
  await requireDisk(paths, replica.pool);
  if ((await readBackingSize(paths, replica)) === null) await build(ctx, parts, replica, from);
  const directory = paths.view(backingDirectory(paths, replica));
  const sync = async () => {
    await syncPath(directory);
    await syncPath(path.dirname(directory));
  };
  await writeToPool(paths, replica.pool, sync, 'sync');
}

async function build(ctx: Ctx, parts: CloneParts, replica: Replica, from: CloneSource): Promise<void> {
  const { paths, staging } = parts;
  const { pool, sizeBytes: minBytes } = replica;
  const { check, progress } = from;
  const source = await findSource(paths, replica, from);
  await checkPool(paths, pool);
  await rejectNewVolumeInMemory(paths, pool);
  await using stagingDirectory = await staging.open(replica);
  const { directory } = stagingDirectory;
  const mode = replica.isThick ? 'thick' : 'share';
  const copy = await copyFile(ctx, paths, { pool, source, directory, mode, minBytes, progress });
  await copy.synced(ctx);
  const file = path.join(directory, BACKING_FILE);
  await check?.(await readFromPool(pool, () => headOf(file)));
  await createReplicaDirectory(ctx, paths, replica);
  // Data may have been restored from the trash during the copy. From now on that is impossible, because the
  // directory exists.
  if ((await readBackingSize(paths, replica)) !== null) return;
  await failPoint('before clone rename');
  await writeToPool(paths, pool, () => rename(file, paths.view(backingFile(paths, replica))));
  await failPoint('after clone rename');
}

async function findSource(
  paths: PoolPaths,
  replica: Replica,
  { origin, name }: CloneSource,
): Promise<string> {
  if (origin.pool !== replica.pool)
    throw new AppError(
      'invalid_argument',
      `snapshot ${name} is in pool ${origin.pool}, so its clone cannot be in pool ${replica.pool}: leave out the option pool`,
    );
  const { file, snapshot } = await findData(paths, origin, name);
  const { sizeBytes } = snapshot;
  if (sizeBytes <= replica.sizeBytes) return file;
  throw new AppError(
    'invalid_argument',
    `snapshot ${name} has ${formatSize(sizeBytes)}, so its clone cannot have ${formatSize(replica.sizeBytes)}: choose a larger size`,
  );
}

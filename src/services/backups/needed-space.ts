/** Estimates what a temporary copy of a backup takes. `takingHalfOfPool` stops one that takes more. */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isReachableFrom, replicaOf } from '../../volumes/records/volume.js';
import type { BackupDeps } from './deps.js';
import type { Backup } from './format.js';

const BLOCK_BYTES = 4096;

/**
 * The size of a backup includes holes, so the allocated size of its volume may be the better estimate.
 * @param volume null for the backup of a directory, or if the volume is gone
 */
export async function estimateBytes(
  { node, pools }: Pick<BackupDeps, 'node' | 'pools'>,
  volume: VolumeRecord | null,
  { sizeBytes, fileCount }: Backup,
): Promise<number> {
  const withHoles = sizeBytes + fileCount * BLOCK_BYTES;
  if (volume === null) return withHoles;
  const replica = replicaOf(volume);
  const allocatedBytes = isReachableFrom(volume, node)
    ? await pools.of(replica.pool).allocatedBytes(replica)
    : null;
  return Math.min(withHoles, allocatedBytes ?? replica.sizeBytes);
}

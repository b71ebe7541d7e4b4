/** Estimates what a temporary copy of a backup takes. `takingHalfOfPool` stops one that takes more. */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isReachableFrom, replicaOf } from '../../volumes/records/volume.js';
import type { BackupDeps } from './deps.js';
import type { Backup } from './format.js';

const BLOCK_BYTES = 4096;

/**
 * The size of a backup includes holes. That of a directory says how many bytes these are, and for a volume
 * the allocated size may be the better estimate.
 * @param volume null for the backup of a directory, or if the volume is gone
 */
export async function estimateBytes(
  { node, pools }: Pick<BackupDeps, 'node' | 'pools'>,
  volume: VolumeRecord | null,
  { sizeBytes, fileCount, holeBytes = 0 }: Backup,
): Promise<number> {
  const filesBytes = Math.max(0, sizeBytes - holeBytes) + fileCount * BLOCK_BYTES;
  if (volume === null) return filesBytes;
  const replica = replicaOf(volume);
  const allocatedBytes = isReachableFrom(volume, node)
    ? await pools.of(replica.pool).allocatedBytes(replica)
    : null;
  return Math.min(filesBytes, allocatedBytes ?? replica.sizeBytes);
}

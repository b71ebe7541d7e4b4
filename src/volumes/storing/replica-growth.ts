/** Grows the replica of a volume on the host that stores it. The target follows the record afterwards. */
import { sizeLimits } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../state/records.js';
import type { VolumeDeps } from '../deps.js';
import { withGrownReplica, withRefusedSize } from '../records/growth.js';
import { replicaOf } from '../records/volume.js';

/**
 * Returns the size that the replica should have. Its data is larger than the records say after a crash in the middle of a growth, and
 * after a restore of older records. Then the data counts, because its file system may already use all of it.
 */
export function neededBytes({ wantedBytes }: VolumeRecord, storedBytes: number | null): number {
  const { maxBytes, multipleBytes } = sizeLimits;
  const stored = Math.floor(Math.min(storedBytes ?? 0, maxBytes) / multipleBytes) * multipleBytes;
  return Math.max(wantedBytes, stored);
}

/** Extends the data, then records its size. If the pool refuses the size, records that instead. */
export async function growReplica(
  ctx: Ctx,
  { records, store, trash }: Pick<VolumeDeps, 'records' | 'store' | 'trash'>,
  volume: VolumeRecord,
): Promise<void> {
  const replica = replicaOf(volume);
  const sizeBytes = neededBytes(volume, await store.sizeOf(replica));
  await trash.makeRoom(ctx, replica.pool, replica.isThick ? sizeBytes - replica.sizeBytes : 0);
  try {
    await store.grow(ctx, replica, sizeBytes);
  } catch (reason) {
    if (!hasCode(reason, 'no_space', 'invalid_argument') || sizeBytes !== volume.wantedBytes) throw reason;
    await records.change(ctx, volume, (now) =>
      withRefusedSize(now, sizeBytes, AppError.from(reason).message),
    );
    return;
  }
  await failPoint('before grown replica record');
  await records.change(ctx, volume, (now) => withGrownReplica(now, sizeBytes));
  ctx.log.info({ volume: volume.name, sizeBytes }, 'extended the data of the volume');
}

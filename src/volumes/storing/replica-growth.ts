/** Grows the replica of a volume on the host that stores it. The target follows the record afterwards. */
import { sizeLimits } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { rejectExcessiveGrowth } from '../../dataplane/file-systems/growth-limits.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import { withGrownReplica, withRefusedSize } from '../records/growth.js';
import { replicaOf } from '../records/volume.js';

/**
 * Returns the size that the replica should have. Its data is larger than the records say after a crash in the
 * middle of a growth, and after a restore of older records. Then the size of the data applies, because its
 * file system may already use all of it.
 */
export function neededBytes({ wantedBytes }: VolumeRecord, storedBytes: number | null): number {
  const { maxBytes, multipleBytes } = sizeLimits;
  const stored = Math.floor(Math.min(storedBytes ?? 0, maxBytes) / multipleBytes) * multipleBytes;
  return Math.max(wantedBytes, stored);
}

/**
 * Extends the data, then records its size. If the pool or the file system refuses the size, records that
 * instead.
 */
export async function growReplica(ctx: Ctx, deps: VolumeDeps, volume: VolumeRecord): Promise<void> {
  const { pools, records } = deps;
  const replica = replicaOf(volume);
  const pool = pools.of(replica.pool);
  const storedBytes = await pool.sizeOf(replica);
  const sizeBytes = neededBytes(volume, storedBytes);
  let generation: number;
  try {
    const isSmaller = storedBytes !== null && sizeBytes > storedBytes;
    generation = await (isSmaller ? extend(ctx, deps, volume) : pool.grow(ctx, replica, sizeBytes));
  } catch (reason) {
    if (!hasCode(reason, 'no_space', 'invalid_argument') || sizeBytes !== volume.wantedBytes) throw reason;
    await records.change(ctx, volume, (now) =>
      withRefusedSize(now, sizeBytes, AppError.from(reason).message),
    );
    return;
  }
  await failPoint('before grown replica record');
  await records.change(ctx, volume, (now) => withGrownReplica(now, sizeBytes, generation));
  ctx.log.info({ volume: volume.name, sizeBytes }, 'extended the data of the volume');
}

/**
 * Extends the data to the wanted size if its file system can follow.
 * @throws `invalid_argument`; what `Pool.grow` throws
 */
async function extend(ctx: Ctx, { grower, pools, trash }: VolumeDeps, volume: VolumeRecord): Promise<number> {
  const { fs, wantedBytes } = volume;
  const replica = replicaOf(volume);
  const pool = pools.of(replica.pool);
  await pool.verify(replica);
  // Another host may grow the file system, but which one is not known yet. If it lacks the capability, it
  // checks the size again.
  rejectExcessiveGrowth(await pool.readHead(replica), wantedBytes, await grower.canGrow(fs));
  return trash.withHint(ctx, { ...replica, sizeBytes: wantedBytes }, () =>
    pool.grow(ctx, replica, wantedBytes),
  );
}

/**
 * Fails an operation early if its files cannot fit. Writing them would purge the trash, and use up the space
 * of other volumes.
 */
import type { Ctx } from '../../context.js';
import type { Pool } from '../../dataplane/pools/pool.js';
import { reserveOf, shortfallOf } from '../../dataplane/pools/pool-space.js';
import { AppError } from '../../errors.js';
import { formatSize } from '../../lib/size.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import { replicaOf } from '../../volumes/records/volume.js';

export type RoomDeps = Pick<VolumeDeps, 'records' | 'pools' | 'trash'>;

/** A volume of this host, and what its new files will take. They replace those that it has. */
export interface SpaceNeed {
  readonly name: string;
  readonly bytes: number;
}

/**
 * Checks that the pools have room for the files of all volumes together. The trash does not count as free
 * space, because the user decides whether to purge it.
 * @param otherwise what the user can do in place of freeing space
 * @throws `no_space`
 */
export async function rejectUnlessRoom(
  ctx: Ctx,
  { pools, records, trash }: RoomDeps,
  needs: readonly SpaceNeed[],
  otherwise: string,
): Promise<void> {
  const neededByDisk = new Map<string, number>();
  for (const { name, bytes } of needs) {
    const volume = await records.fetch(ctx, name);
    // A thick volume has its space already.
    if (volume === null || replicaOf(volume).isThick) continue;
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    const disk = await pool.disk();
    const oldBytes = (await pool.allocatedBytes(replica)) ?? 0;
    const includesUndo = needsRoomToUndo(pool, volume);
    const addedBytes = includesUndo ? bytes + oldBytes : Math.max(0, bytes - oldBytes);
    const what = includesUndo ? 'the files, and a rollback in case of a failure,' : 'the files';
    const needed = (neededByDisk.get(disk.id) ?? 0) + addedBytes;
    neededByDisk.set(disk.id, needed);
    // A rollback must stay clear of the reserve.
    const usableBytes = includesUndo ? -shortfallOf(disk) : disk.freeBytes - reserveOf(disk);
    const room = Math.max(0, usableBytes);
    if (needed <= room) {
      await pool.makeRoom(ctx, needed);
      continue;
    }
    const text = `${what} need ${formatSize(needed)} more, but pool ${pool.name} has room for ${formatSize(room)}: free space on its disk, or ${otherwise}`;
    throw new AppError('no_space', text + (await trash.hint(pool.name, needed - usableBytes)));
  }
}

/**
 * An existing volume gets a snapshot first, and is rolled back after a failure. A rollback in place writes
 * the old data again, and nothing else reserves space for that.
 */
function needsRoomToUndo(pool: Pool, volume: VolumeRecord): boolean {
  return (
    pool.snapshots.rollsBackInPlace &&
    (volume.populating === undefined || volume.populating.snapshot !== undefined)
  );
}

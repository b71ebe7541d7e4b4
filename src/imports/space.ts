/** Ends an import that cannot fit before it copies. The copy would empty the trash, and take the last space of other volumes. */
import type { Ctx } from '../context.js';
import { reserveOf } from '../dataplane/store/pool-space.js';
import { AppError } from '../errors.js';
import { formatSize } from '../lib/size.js';
import { replicaOf } from '../volumes/records/volume.js';
import type { ImportDeps } from './deps.js';

/** A volume that is still empty, and what its files will take. */
export interface SpaceNeed {
  readonly name: string;
  readonly bytes: number;
}

/**
 * Checks that the pools have room for the files of all volumes together. The trash counts as free, as it does for every write.
 * @throws `no_space`
 */
export async function rejectUnlessRoom(
  ctx: Ctx,
  { records, store, trash }: Pick<ImportDeps, 'records' | 'store' | 'trash'>,
  needs: readonly SpaceNeed[],
): Promise<void> {
  const neededByDisk = new Map<string, number>();
  for (const { name, bytes } of needs) {
    const volume = await records.fetch(ctx, name);
    // A thick volume has its space already.
    if (volume === null || replicaOf(volume).isThick) continue;
    const { pool } = replicaOf(volume);
    const disk = await store.diskOf(pool);
    const needed = (neededByDisk.get(disk.id) ?? 0) + bytes;
    neededByDisk.set(disk.id, needed);
    const room = Math.max(0, disk.freeBytes + (await trash.bytesOnDiskOf(pool)) - reserveOf(disk));
    if (needed > room)
      throw new AppError(
        'no_space',
        `the files take ${formatSize(needed)} or more, but pool ${pool} has room for ${formatSize(room)}: free space on its disk, or choose another pool with -o pool`,
      );
  }
}

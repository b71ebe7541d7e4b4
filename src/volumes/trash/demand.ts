/** Decides when a disk needs space from its trash, and which volumes to purge for it. Pure functions. */
import { type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';
import type { TrashedReplica } from '../../dataplane/pools/pool.js';
import { formatSize } from '../../lib/size.js';

/** The space that writes need from the trash. Space that is only promised to volumes causes no demand. */
export interface Demand {
  /**
   * Returns how many more free bytes the disk needs, if the trash occupies `trashBytes` of it. Nothing is
   * purged for 0 or less.
   */
  bytesOn(disk: PoolDisk, trashBytes: number): number;
  /** For users: which writes would fail, and where. */
  readonly why: string;
}

/**
 * With less free space, the next write of any program may fail. The plugin cannot see failed writes, so it
 * must act before.
 */
const FULL_BYTES = 64 * 2 ** 20;

/** Returns the free space that other programs see: claims do not keep them from writing. */
export function unwrittenBytes({ freeBytes, claimedBytes = 0, rootFreeBytes }: PoolDisk): number {
  return Math.min(rootFreeBytes, freeBytes + claimedBytes);
}

/**
 * Returns the demand of writers that no balloon holds back: other programs on a disk, and all users of a
 * shared pool.
 * @param recentBytes what they have just written
 */
export function demandOfDisk(pool: string, recentBytes: number): Demand {
  const state =
    recentBytes > FULL_BYTES
      ? 'was about to fill up'
      : `had less than ${formatSize(FULL_BYTES + recentBytes)} free`;
  return {
    bytesOn: (disk) => Math.min(reserveOf(disk), FULL_BYTES + recentBytes) - unwrittenBytes(disk),
    why: `the disk of pool ${pool} ${state}, and writes to it would have failed`,
  };
}

/**
 * Returns the oldest volumes that together free `bytes`, or all if they do not. It spares those that are not
 * needed after all, because a later one frees enough.
 * @param trash the oldest first
 */
export function chooseForPurge<Data extends Pick<TrashedReplica, 'allocatedBytes'>>(
  trash: readonly Data[],
  bytes: number,
): Data[] {
  const chosen = new Set<Data>();
  let surplus = -bytes;
  for (const data of trash) {
    if (surplus >= 0) break;
    chosen.add(data);
    surplus += data.allocatedBytes;
  }
  for (const data of [...chosen].toReversed()) {
    if (data.allocatedBytes > surplus) continue;
    chosen.delete(data);
    surplus -= data.allocatedBytes;
  }
  return [...chosen];
}

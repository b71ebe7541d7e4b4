/** Decides how far the image of a growing pool stays ahead of its data. Pure functions. */
import { GROWTH_UNIT_BYTES, type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';

const GIB = 2 ** 30;
/** The space that an idle pool keeps ready, besides its reserve. Larger disks are usually faster. */
const AHEAD = { shareOfDisk: 0.05, minBytes: 3 * GIB, maxBytes: 32 * GIB };
/** The image grows when less than this part of that space is left. */
const LOW = 0.75;

/**
 * An idle pool takes at most half of the free space, because it never gives any back: Docker's images need
 * the disk too.
 */
function aheadBytesOf(disk: Pick<PoolDisk, 'sizeBytes' | 'freeBytes'>): number {
  const wanted = Math.min(AHEAD.maxBytes, Math.max(AHEAD.minBytes, disk.sizeBytes * AHEAD.shareOfDisk));
  return Math.min(wanted, Math.max(0, disk.freeBytes - reserveOf(disk)) / 2);
}

function roundUp(bytes: number): number {
  return Math.ceil(bytes / GROWTH_UNIT_BYTES) * GROWTH_UNIT_BYTES;
}

/** Returns the size of a new image on a disk that has this much space to give. */
export function firstSizeOf(availableBytes: number): number {
  const disk = { sizeBytes: availableBytes, freeBytes: availableBytes };
  return Math.max(GIB, roundUp(reserveOf(disk) + aheadBytesOf(disk)));
}

/** What is about to take space from a pool. */
export interface Expected {
  /** What a caller is about to claim or to allocate. */
  readonly neededBytes?: number;
  /** What writers have written in the last seconds. They get as much again. */
  readonly recentBytes?: number;
}

/** Returns by how many bytes the image should grow now. */
export function nextGrowth(disk: PoolDisk, { neededBytes = 0, recentBytes = 0 }: Expected): number {
  const { growthBytes = 0 } = disk;
  const after = { ...disk, freeBytes: disk.freeBytes - neededBytes };
  const readyBytes = after.freeBytes - growthBytes - reserveOf(disk);
  const wantedBytes = aheadBytesOf(after) + recentBytes;
  return readyBytes >= wantedBytes * LOW ? 0 : Math.min(growthBytes, roundUp(wantedBytes - readyBytes));
}

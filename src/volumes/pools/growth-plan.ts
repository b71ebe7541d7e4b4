/** Decides how far the image of a growing pool stays ahead of its data. Pure functions. */
import { GROWTH_UNIT_BYTES, type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';

const GIB = 2 ** 30;
/** The space that an idle pool keeps ready, besides its reserve. Larger disks are usually faster. */
const AHEAD = { shareOfDisk: 0.05, minBytes: 3 * GIB, maxBytes: 32 * GIB };
/** The image grows when less than this part of that space is left. */
const LOW = 0.75;

/** The volumes of a pool can still write this much when other programs have filled its disk. */
const MIN_KEPT_BYTES = GIB / 2;
/** A smaller surplus stays in the image, so that small changes of the data do not resize it. */
const MIN_SURPLUS_BYTES = GIB / 4;
/** Writers of the pool can wait while the disk frees blocks. */
const MAX_SHRINK_BYTES = 4 * GIB;

/** An idle pool takes at most half of the free space: Docker's images need the disk too. */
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

/** The free space of an image besides its reserve, after what is about to be taken. */
interface Lead {
  readonly readyBytes: number;
  readonly wantedBytes: number;
}

function leadOf(disk: PoolDisk, { neededBytes = 0, recentBytes = 0 }: Expected): Lead {
  const after = { ...disk, freeBytes: disk.freeBytes - neededBytes };
  return {
    readyBytes: after.freeBytes - (disk.growthBytes ?? 0) - reserveOf(disk),
    wantedBytes: aheadBytesOf(after) + recentBytes,
  };
}

/** Returns by how many bytes the image should grow now. */
export function nextGrowth(disk: PoolDisk, expected: Expected): number {
  const { growthBytes = 0 } = disk;
  const { readyBytes, wantedBytes } = leadOf(disk, expected);
  return readyBytes >= wantedBytes * LOW ? 0 : Math.min(growthBytes, roundUp(wantedBytes - readyBytes));
}

/** Returns how many bytes of the image the pool does not need. */
export function surplusOf(disk: PoolDisk, expected: Expected): number {
  const { readyBytes, wantedBytes } = leadOf(disk, expected);
  const bytes = readyBytes - Math.max(wantedBytes, MIN_KEPT_BYTES);
  return bytes < MIN_SURPLUS_BYTES ? 0 : bytes;
}

/**
 * Returns how much of its surplus the image can give back in one step. The volumes may count on all of its
 * free space, so half of that stays until their balloons have followed.
 */
export function nextShrink(disk: PoolDisk, expected: Expected): number {
  const { readyBytes } = leadOf(disk, expected);
  const bytes = Math.max(0, Math.min(surplusOf(disk, expected), readyBytes / 2, MAX_SHRINK_BYTES));
  return bytes - (bytes % GROWTH_UNIT_BYTES);
}

/** The space of a pool, and the rules that say when a pool is full. */

/** The size of the disk of a pool, and what is free on it. */
export interface PoolSpace {
  readonly sizeBytes: number;
  /** Without `claimedBytes`. */
  readonly freeBytes: number;
  /**
   * Free space of the disk that volumes need to overwrite shared blocks (claims.ts); undefined if there is
   * none.
   */
  readonly claimedBytes?: number | undefined;
  /** How many more files the pool's file system can store; undefined if there is no limit. */
  readonly freeFiles?: number;
}

/** The size to assume if Ceph's manager reports none. Then nothing is refused or purged for lack of space. */
export const UNKNOWN_BYTES = 2 ** 50;

/** A pool as its host reports it to the others. */
export interface ReportedPool extends PoolSpace {
  /** Pools of one host that share their free space have the same value. */
  readonly disk?: string | undefined;
  /** The part of `freeBytes` that a growing image would take from another disk. */
  readonly growth?: { readonly bytes: number; readonly disk: string } | undefined;
  /** Only `pool resize` gives it more space. */
  readonly isFixedImage?: boolean | undefined;
}

/** The file system that contains a pool. */
export interface PoolDisk extends PoolSpace {
  /** Pools on the same file system have the same ID. */
  readonly id: string;
  /**
   * Like `freeBytes`, but without subtracting claims. On a full ext4, it also counts the blocks reserved for
   * root. Volumes can use them: the kernel writes their files as root.
   */
  readonly rootFreeBytes: number;
  /**
   * What the image of a growing pool can still get from the disk below it. The size and the free space
   * include it, so call `Pool.makeRoom` before you take much at once.
   */
  readonly growthBytes?: number;
}

/** An image grows by multiples of this. */
export const GROWTH_UNIT_BYTES = 64 * 2 ** 20;

/** With less free space in its image, a growing pool is not ahead of its writers. */
export const MIN_READY_BYTES = 2 * 2 ** 30;

/** Returns a disk with only the free space that writes can use at once. */
export function withoutGrowth(disk: PoolDisk): PoolDisk {
  const { freeBytes, rootFreeBytes, growthBytes = 0 } = disk;
  return {
    ...disk,
    freeBytes: Math.max(0, freeBytes - growthBytes),
    rootFreeBytes: rootFreeBytes - growthBytes,
  };
}

/**
 * Free space that a pool keeps for other programs, which may write between two checks. A pool with less free
 * space is full.
 */
export function reserveOf({ sizeBytes }: Pick<PoolSpace, 'sizeBytes'>): number {
  const mib = Math.floor((sizeBytes * 0.05) / 2 ** 20);
  return Math.min(1024, Math.max(128, mib)) * 2 ** 20;
}

/**
 * Volumes get the space of their pool in steps, so they are full a little before it is
 * (volumes/space/balloon-plan.ts).
 */
const UNUSABLE_BYTES = 8 * 2 ** 20;

/** Whether the pool has no more space to give to this number of mounted volumes. */
export function isNearlyFull(space: PoolSpace, volumes = 1): boolean {
  return space.freeBytes - reserveOf(space) < UNUSABLE_BYTES * volumes;
}

/**
 * Whether the pool may be the reason why this many mounted volumes get no more space. A part of its free
 * space is already committed, for example to journals that have no blocks yet.
 */
export function isShortOfSpace(space: PoolSpace, volumes = 1): boolean {
  return isNearlyFull(space, volumes) || shortfallOf(space) > 0;
}

/** Returns how many more free bytes a pool needs to be clear of its reserve; 0 or less if it has enough. */
export function shortfallOf(space: PoolSpace): number {
  return 1.5 * reserveOf(space) - space.freeBytes;
}

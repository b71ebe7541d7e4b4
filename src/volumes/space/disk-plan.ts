/** What balloons.ts concludes from one measurement of a disk and its volumes. Pure functions. */
import { type PoolDisk, reserveOf } from '../../dataplane/pools/pool-space.js';
import { few } from '../../lib/text.js';
import type { Demand } from '../trash/demand.js';
import {
  demandOnTrash,
  DRIFT,
  planAround,
  type Room,
  roomBeside,
  runsLow,
  unclaimedBytes,
  usableBytes,
  type VolumeSpace,
  wholeBytesOf,
} from './balloon-plan.js';
import type { Borrower } from './borrowers.js';

export interface MountedVolume extends VolumeSpace, Borrower {
  readonly name: string;
  readonly urgent: number;
  /** False if another host has mounted it. */
  readonly isMountedHere: boolean;
  /** The disk has not got back the space of deleted files yet. */
  readonly isReturning: boolean;
}

/** What the balloons of a disk are based on. */
export interface Plan {
  readonly freeBytes: number;
  /** Smaller changes of the free space need no new plan. */
  readonly toleranceBytes: number;
  /** Its volumes have balloons because it runs low. */
  readonly hasBalloons: boolean;
  /** What each volume was fitted to (`wholeBytesOf`), unless the disk runs low. */
  readonly wholeBytes: number;
  /** The sum of `VolumeSpace.pending`. A file from fallocate(2) stays pending until it is written. */
  readonly pendingBytes: number;
  /** The sum of `VolumeSpace.urgent`. */
  readonly urgentBytes: number;
  /**
   * The pause between checks while the disk has a trash: a volume that begins to write must not use up its
   * share in that time.
   */
  readonly watchPauseMs: number;
  /** No balloon had to change. */
  readonly isComplete: boolean;
  /** Null if the balloons have changed after the measurement by amounts that are unknown. */
  readonly room: Room | null;
  /** When its measurement began, and until when it is valid, by the monotonic clock. */
  readonly sinceMs: number;
  readonly validUntilMs: number;
  /** May be that of an earlier plan. */
  readonly claims: ClaimsCount;
}

/** When the claims on a disk were counted, by the monotonic clock, and its `rootFreeBytes` at that time. */
export interface ClaimsCount {
  readonly atMs: number;
  readonly rootFreeBytes: number;
}

/** Assumed write speed. Most disks are slower. */
export const BYTES_PER_MS = 2_000_000;
/**
 * Pause between checks of a disk with little space. If another program fills the disk, the pool's reserve
 * lasts this long.
 */
export const LOW_PAUSE_MS = 250;
/**
 * The shortest pause between checks of a disk with a trash. It grows with the number of volumes that each
 * check measures.
 */
const WATCH = { minPauseMs: 40, msForEachVolume: 5 };
/**
 * The plugin cannot see failed writes. So on a disk with a trash, the mounted volumes keep this much free
 * space, in which the plugin can detect a writer. The writes of another host become visible only when they
 * leave its memory.
 */
const MIN_BYTES = { local: 32 * 2 ** 20, remote: 128 * 2 ** 20, forEachVolume: 8 * 2 ** 20 };
const MIN_TOLERANCE_BYTES = 2 ** 20;
/**
 * What the file system of a volume may write when its balloon grows: a bitmap of 4 KiB for each 128 MiB, and
 * some more.
 */
const GROWTH_BYTES = 4 * 2 ** 20;
/** Pause before a volume whose balloon could not be resized is measured again. */
const RETRY_MS = 1000;
/**
 * Pause after a change before all is measured once more: a pool on btrfs counts freed space as used until its
 * next commit, after 30 s.
 */
const SETTLE_MS = 35_000;
/** Less than `SETTLE_MS`, so that the last plan after a change counts the claims. */
const REUSE_CLAIMS_MS = 30_000;
/** Measures and resizes up to this many times, because other programs may use space while balloons grow. */
export const ROUNDS = 4;

/**
 * Returns the balloons to resize. Adds the volumes whose balloons must not grow now to `stuck`:
 * - those whose deleted files still take space on the disk (ReturningSpace), unless the disk has too little
 * space;
 * - those for which the disk lacks even the space for the metadata of a larger balloon.
 */
export function changesOf(
  disk: PoolDisk,
  volumes: readonly MountedVolume[],
  stuck: Set<string>,
): (MountedVolume & { size: number })[] {
  const isStuck = volumes.map(({ id }) => stuck.has(id));
  const sizes = planAround(disk, volumes, isStuck);
  const changes = volumes
    .map((volume, index) => ({ ...volume, size: sizes[index] ?? 0 }))
    .filter(({ id, size, balloon }) => !stuck.has(id) && size !== balloon);
  const growing = changes.filter(({ size, balloon }) => size > balloon);
  // On a completely full disk, the changed metadata gets no space, and the volume would become read-only.
  const possible = Math.floor(disk.rootFreeBytes / GROWTH_BYTES);
  const canWait = !runsLow(disk) || unclaimedBytes(disk, volumes) >= 0;
  const early = growing.filter(({ isReturning }, index) => index >= possible || (isReturning && canWait));
  if (early.length === 0) return changes;
  for (const { id } of early) stuck.add(id);
  return changesOf(disk, volumes, stuck);
}

/** Returns what the writers among the mounted volumes need from the trash. */
export function demandOf(
  pool: string,
  volumes: readonly MountedVolume[],
  writers: readonly MountedVolume[],
): Demand {
  const minBytes = minBytesOf(volumes);
  return {
    bytesOn: (disk, trashBytes) => demandOnTrash(disk, volumes, { minBytes, trashBytes }),
    why: `pool ${pool} was running out of space during writes to ${few(writers.map(({ name }) => name))}`,
  };
}

export function minBytesOf(volumes: readonly MountedVolume[]): number {
  const growing = volumes.filter(({ growth }) => growth > 0);
  return Math.max(
    growing.every(({ isMountedHere }) => isMountedHere) ? MIN_BYTES.local : MIN_BYTES.remote,
    growing.length * MIN_BYTES.forEachVolume,
  );
}

export function isWriting({ urgent }: MountedVolume): boolean {
  return urgent >= MIN_TOLERANCE_BYTES;
}

export function urgentBytesOf(volumes: readonly MountedVolume[]): number {
  return volumes.reduce((total, { urgent }) => total + urgent, 0);
}

export function planOf(
  disk: PoolDisk,
  volumes: readonly MountedVolume[],
  isComplete: boolean,
): Omit<Plan, 'sinceMs' | 'validUntilMs' | 'claims'> {
  // An image that is ahead of its writers needs no more plans than its whole disk would.
  const growthBytes = runsLow(disk) ? 0 : (disk.growthBytes ?? 0);
  // A volume gets more space after it has used a part of its share.
  const smallestShare =
    Math.max(0, disk.freeBytes + growthBytes - reserveOf(disk)) / Math.max(1, volumes.length);
  // It takes several checks to notice a writer and to give it more.
  const fillMs = usableBytes(disk, volumes) / Math.max(1, volumes.length) / BYTES_PER_MS / ROUNDS;
  const minPauseMs = Math.max(WATCH.minPauseMs, WATCH.msForEachVolume * volumes.length);
  return {
    pendingBytes: volumes.reduce((total, { pending }) => total + pending, 0),
    urgentBytes: urgentBytesOf(volumes),
    watchPauseMs: Math.min(LOW_PAUSE_MS, Math.max(minPauseMs, fillMs)),
    freeBytes: disk.freeBytes,
    toleranceBytes: Math.max(MIN_TOLERANCE_BYTES, smallestShare / 10),
    hasBalloons: runsLow(disk) && volumes.some(({ balloon }) => balloon > 0),
    wholeBytes: wholeBytesOf(disk),
    isComplete,
    room: isComplete ? roomBeside(disk, volumes) : null,
  };
}

/**
 * True if the next plan needs no new count of the claims, which takes a process for each volume that has a
 * snapshot. An old count can only be too high, and an overwrite of shared blocks shows in the free space.
 */
export function canReuseClaims({ claims, toleranceBytes }: Plan, disk: PoolDisk, nowMs: number): boolean {
  const isSame = Math.abs(disk.rootFreeBytes - claims.rootFreeBytes) < toleranceBytes;
  return isSame && nowMs - claims.atMs < REUSE_CLAIMS_MS;
}

/** True if a disk that does not run low still has about what its volumes were fitted to. */
export function showsWholeDisk({ isComplete, validUntilMs, wholeBytes }: Plan, disk: PoolDisk): boolean {
  const isSame = Math.abs(wholeBytesOf(disk) - wholeBytes) < wholeBytes * DRIFT;
  return isSame && (isComplete || performance.now() < validUntilMs);
}

/** How long a plan is valid while the free space of the disk stays the same. */
export function validMs(
  { isComplete, freeBytes, claims }: Pick<Plan, 'freeBytes' | 'isComplete' | 'claims'>,
  before: Plan | undefined,
): number {
  if (!isComplete) return RETRY_MS;
  const isSettled =
    before?.isComplete === true &&
    claims !== before.claims &&
    Math.abs(freeBytes - before.freeBytes) < before.toleranceBytes;
  return isSettled ? Infinity : SETTLE_MS;
}

/**
 * Returns what a plan leaves of the disk now. Null if only a new plan can tell. Writes of its volumes count
 * twice, which is safe.
 */
export function roomOf(plan: Plan | undefined, { freeBytes }: PoolDisk): Room | null {
  if (!plan?.room || plan.urgentBytes > 0) return null;
  return { ...plan.room, spareBytes: plan.room.spareBytes - Math.max(0, plan.freeBytes - freeBytes) };
}

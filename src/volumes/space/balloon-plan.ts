/**
 * Calculates the balloon size (see balloons.ts) of each mounted volume on one disk: a pure function of the
 * free space in the volumes and on the disk.
 *
 * INVARIANT: after a plan is applied, all volumes together can take at most the free space of the disk minus
 * a reserve. A write reduces the free space of the volume and of the disk equally. So the plan stays valid
 * until the free space of the disk changes for another reason, even while the plugin does not run. Only the
 * trash can replace a part of the reserve (`loanFromReserve`). That holds for a disk that runs low. On any
 * other, each volume shows at most what the disk has, as a directory would.
 */
import type { FileSystemSpace } from '../../dataplane/file-systems/balloon.js';
import {
  MIN_READY_BYTES,
  type PoolDisk,
  type PoolSpace,
  reserveOf,
} from '../../dataplane/pools/pool-space.js';
import type { ReplicaUsage } from '../../dataplane/pools/pool.js';

/** How much space a mounted volume offers, and how much of the disk it can still take. */
export interface VolumeSpace extends Pick<FileSystemSpace, 'free' | 'balloon'> {
  /**
   * Disk space that the volume takes without using up its free space: for data that is not on the disk yet.
   */
  readonly pending: number;
  /**
   * How much disk space it can take besides that. Less than `free` if its backing file is allocated in
   * advance.
   */
  readonly growth: number;
  /**
   * What its writers will take before the balloons can change again. Only a disk with a trash measures that.
   */
  readonly urgent?: number;
}

/** A disk, whose free space leaves out what its image can still get. */
type Disk = PoolSpace & Pick<PoolDisk, 'growthBytes'>;

const MIB = 2 ** 20;
const GIB = 2 ** 30;
/**
 * A volume gets 90 % of its share, and more when less than 70 % is left. So small writes do not resize
 * balloons.
 */
const GIVEN = 0.9;
const LOW = 0.7;
const STEP_BYTES = 4 * MIB;
/**
 * Active writers get at most this part of the space in advance, because an idle volume can begin to write at
 * any time.
 */
const MAX_URGENT = 0.75;
/**
 * However fast they are, writers cause no purge while they have this much space, or as much as the reserve if
 * that is more. They may stop writing before they need more.
 */
const AHEAD_BYTES = 256 * MIB;
/** The part of the reserve that volumes never get. */
const UNLENT_BYTES = 32 * MIB;
/** By this part, the free space of a disk that does not run low can change without a new plan. */
export const DRIFT = 0.05;

/**
 * Returns the free space above which volumes need not share it, however much they promise in total. Nothing
 * fills 8 GiB within the seconds that a killed plugin needs to restart. A small disk keeps less, because
 * volumes that share look full in `df`. For a growing pool, this is the space in its image: it may leave most
 * of it on the disk below, from which no volume can take by itself.
 */
export function enoughFreeBytes({
  sizeBytes,
  growthBytes = 0,
}: Pick<PoolDisk, 'sizeBytes' | 'growthBytes'>): number {
  const inTotal = Math.min(64 * GIB, sizeBytes * 0.1);
  if (growthBytes > 0) return Math.max(MIN_READY_BYTES, inTotal - growthBytes);
  return Math.max(MIN_READY_BYTES, Math.min(8 * GIB, sizeBytes * 0.2), inTotal);
}

export function runsLow(disk: Disk): boolean {
  return disk.freeBytes < enoughFreeBytes(disk);
}

/** Returns what one volume could write if the others wrote nothing. */
export function wholeBytesOf(disk: Disk): number {
  return disk.freeBytes + (disk.growthBytes ?? 0) - reserveOf(disk);
}

/**
 * Returns what a volume can take from its disk.
 *
 * Free space counts even if the backing file already has blocks for a part of it, because a file system does
 * not prefer them: ext4 takes new blocks for most data that replaces deleted files. Only a backing file
 * without holes cannot grow. Blocks that it shares do not count here: they are not a part of the disk's free
 * space (dataplane/pools/claims.ts).
 */
export function volumeSpace(
  { free, balloon, used }: FileSystemSpace,
  { allocatedBytes, idleBytes }: ReplicaUsage,
  sizeBytes: number,
): VolumeSpace {
  const holes = Math.max(0, sizeBytes - allocatedBytes);
  const pending = Math.min(holes, Math.max(0, used - idleBytes - allocatedBytes));
  return { free, balloon, pending, growth: holes - pending };
}

/**
 * Returns the balloon sizes for the case that some balloons keep their size. The other volumes then leave
 * room for all that those can take, unless the disk does not have that much anyway.
 */
export function planAround(
  disk: PoolSpace,
  volumes: readonly VolumeSpace[],
  isFixed: readonly boolean[],
): number[] {
  const fixed = volumes.filter((_, index) => isFixed[index]);
  if (!runsLow(disk) || unclaimedBytes(disk, fixed) < 0) return planBalloons(disk, volumes);
  const planned = volumes.map((volume, index) => {
    const { free, pending, growth } = volume;
    const claim = pending + Math.min(free, growth);
    return isFixed[index] ? { free: 0, balloon: 0, pending: claim, growth: 0 } : volume;
  });
  return planBalloons(disk, planned);
}

/** Returns the balloon sizes in the order of the volumes. */
export function planBalloons(disk: Disk, volumes: readonly VolumeSpace[]): number[] {
  const whole = (wholeBytesOf(disk) - sum(volumes.map(({ pending }) => pending))) * (1 - DRIFT);
  const shares = runsLow(disk) ? sharesOf(disk, volumes) : volumes.map(() => Math.max(0, whole));
  return volumes.map(({ free, balloon, growth }, index) => {
    const share = shares[index] ?? Infinity;
    if (Math.min(free + balloon, growth) <= share * (balloon > 0 ? GIVEN : 1)) return 0;
    const wanted = Math.min(free + balloon, Math.floor((share * GIVEN) / STEP_BYTES) * STEP_BYTES);
    const isEnough = free >= Math.min(free + balloon, share * LOW) || wanted - free < STEP_BYTES;
    return free <= share && isEnough ? balloon : Math.floor((free + balloon - wanted) / MIB) * MIB;
  });
}

/** What a plan leaves for volumes that are mounted after it. */
export interface Room {
  /** See `unclaimedBytes`. */
  readonly spareBytes: number;
  /** What a large volume may have, so that the next plan need not take it back. */
  readonly maxBytes: number;
  /** With less, a large volume needs space from the others. */
  readonly minBytes: number;
}

/** Returns the room beside volumes whose balloons have their planned sizes. */
export function roomBeside(disk: PoolSpace, volumes: readonly VolumeSpace[]): Room {
  const usable = usableBytes(disk, volumes);
  return {
    spareBytes: unclaimedBytes(disk, volumes),
    maxBytes: equalShare(usable, [...volumes.map(capacityOf), Infinity]),
    minBytes: (usable * LOW) / (volumes.length + 1),
  };
}

/** Returns the balloon size of one more volume, or null if the other balloons have to change for it. */
export function planWithin(disk: PoolSpace, room: Room, volume: VolumeSpace): number | null {
  const bytes = Math.min(room.spareBytes - volume.pending, room.maxBytes);
  if (bytes <= 0 || bytes < Math.min(capacityOf(volume), room.minBytes)) return null;
  const freeBytes = reserveOf(disk) + volume.pending + bytes;
  return planBalloons({ ...disk, freeBytes }, [volume])[0] ?? null;
}

/** Returns the room that is left when a volume has a balloon of this size. */
export function roomAfter(room: Room, { balloon, free, growth, pending }: VolumeSpace, size: number): Room {
  return { ...room, spareBytes: room.spareBytes - pending - Math.min(free + balloon - size, growth) };
}

/** The free space that each volume may have: what its writers need now, and an equal share of the rest. */
function sharesOf(disk: PoolSpace, volumes: readonly VolumeSpace[]): number[] {
  const usable = Math.max(0, usableBytes(disk, volumes));
  const scale = Math.min(1, (usable * MAX_URGENT) / Math.max(1, sum(volumes.map(urgentBytes))));
  const advanceOf = (volume: VolumeSpace) => urgentBytes(volume) * scale;
  const share = equalShare(
    usable - sum(volumes.map(advanceOf)),
    volumes.map((volume) => capacityOf(volume) - advanceOf(volume)),
  );
  return volumes.map((volume) => advanceOf(volume) + share);
}

/** Large volumes also get what small ones cannot use. Infinity if all get their whole capacity. */
function equalShare(bytes: number, capacities: readonly number[]): number {
  const sizes = capacities.toSorted((one, other) => one - other);
  let left = bytes;
  for (const [index, size] of sizes.entries()) {
    const share = Math.max(0, left) / (sizes.length - index);
    if (size > share) return share;
    left -= size;
  }
  return Infinity;
}

/**
 * Returns the free space, besides the reserve, that remains if all volumes fill up; negative if they promise
 * too much.
 */
export function unclaimedBytes(disk: PoolSpace, volumes: readonly VolumeSpace[]): number {
  const claims = volumes.map(({ free, pending, growth }) => pending + Math.min(free, growth));
  return disk.freeBytes - reserveOf(disk) - claims.reduce((total, claim) => total + claim, 0);
}

/**
 * Returns how many more free bytes the disk needs, so that no write to its volumes fails. What the volumes
 * could take later does not count, because their balloons hold that back. The result is 0 or less if even the
 * whole trash would give them no space. Call it only while one of them writes.
 * @param minBytes what the volumes need together, besides the space for their writers
 */
export function demandOnTrash(
  disk: PoolSpace,
  volumes: readonly VolumeSpace[],
  { minBytes, trashBytes }: { readonly minBytes: number; readonly trashBytes: number },
): number {
  const usable = usableBytes(disk, volumes);
  const ahead = Math.min(sum(volumes.map(urgentBytes)), Math.max(AHEAD_BYTES, reserveOf(disk)));
  const needed = Math.min(sum(volumes.map(capacityOf)), minBytes + ahead);
  if (needed === 0 || usable + trashBytes <= 0) return 0;
  return Math.min(needed / GIVEN - usable, enoughFreeBytes(disk) - disk.freeBytes);
}

/**
 * Returns how much of its reserve a disk lends to its volumes, so that they have `minBytes` without a purge.
 * The trash secures the loan: it is purged when a volume writes into that space.
 */
export function loanFromReserve(
  disk: PoolSpace,
  volumes: readonly VolumeSpace[],
  { minBytes, trashBytes }: { readonly minBytes: number; readonly trashBytes: number },
): number {
  const missing = Math.min(sum(volumes.map(capacityOf)), minBytes) / GIVEN - usableBytes(disk, volumes);
  return Math.max(0, Math.min(Math.ceil(missing), trashBytes, reserveOf(disk) - UNLENT_BYTES));
}

/** Returns the space that the disk can give to its volumes; negative if it lacks a part of its reserve. */
export function usableBytes(disk: PoolSpace, volumes: readonly VolumeSpace[]): number {
  return disk.freeBytes - reserveOf(disk) - sum(volumes.map(({ pending }) => pending));
}

/** What the volume could take from the disk without a balloon. */
function capacityOf({ free, balloon, growth }: VolumeSpace): number {
  return Math.min(free + balloon, growth);
}

function urgentBytes(volume: VolumeSpace): number {
  return Math.min(volume.urgent ?? 0, capacityOf(volume));
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}

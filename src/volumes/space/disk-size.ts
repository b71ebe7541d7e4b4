/**
 * The size of a volume with `autogrow=disk`. It is thin, and at least as large as the disk of its pool. So no
 * writer has to wait for a growth, and its balloon makes it full when the disk is. Pure functions.
 */
import type { VolumeSpec } from '../../config/volume-options/options.js';
import { UNKNOWN_BYTES } from '../../dataplane/pools/pool-space.js';
import { UP_TO_DISK } from '../../lib/size.js';

const GIB = 2 ** 30;
/**
 * `df` counts a balloon as used, so a volume that is much larger than its disk would look full. But an xfs
 * can grow only to 1,024 of its groups (mkfs.ts), and this one can follow any disk up to `MAX_BYTES`.
 */
const MIN_BYTES = 16 * GIB;
/** A pool on ext4 cannot store a file of 16 TiB. */
const MAX_BYTES = (16 * 1024 - 128) * GIB;

/** A thick volume would take the whole disk from the others, so it grows only when it is nearly full. */
export function growsWithDisk(volume: Pick<VolumeSpec, 'autogrowBytes' | 'provision'>): boolean {
  return volume.autogrowBytes === UP_TO_DISK && volume.provision === 'thin';
}

/**
 * Returns the least size of such a volume.
 * @param diskBytes 0 if the size of the disk is unknown
 */
export function sizeOnDisk(diskBytes: number): number {
  if (diskBytes === UNKNOWN_BYTES) return MIN_BYTES;
  return Math.min(MAX_BYTES, Math.max(MIN_BYTES, Math.ceil(diskBytes / GIB) * GIB));
}

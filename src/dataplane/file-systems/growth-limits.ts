/**
 * Decides whether a file system can follow its data to a new size. Ask before the data grows, because that
 * cannot be undone.
 */
import { AppError } from '../../errors.js';
import { formatSize } from '../../lib/size.js';
import { isExt4, rejectUnsafeSize } from './ext4.js';

/** Offsets in the superblock of xfs (struct xfs_dsb). */
const XFS_BLOCK_BYTES = 4;
const XFS_BLOCKS_PER_GROUP = 84;
/**
 * An xfs keeps the size of its allocation groups, and usually begins with four. A growth holds the headers of
 * all new groups in the memory of the kernel, and then writes them. The headers of this many groups still fit
 * into the reserve of a pool. Each mount reads them one after the other: with four times as many, a mount
 * from another host can exceed its time limit on busy hosts.
 */
const MAX_XFS_GROUPS = 1024;

/**
 * Checks that the file system that begins with these bytes can grow to this size. Blank data has no limit.
 * @param growsMounted true if the kernel grows it; false if resize2fs does
 * @throws `invalid_argument`
 */
export function rejectExcessiveGrowth(head: Buffer, sizeBytes: number, growsMounted: boolean): void {
  if (head.toString('latin1', 0, 4) === 'XFSB') rejectTooManyGroups(head, sizeBytes);
  else if (isExt4(head) && !growsMounted) rejectUnsafeSize(head, sizeBytes);
}

function rejectTooManyGroups(head: Buffer, sizeBytes: number): void {
  const groupBytes = head.readUInt32BE(XFS_BLOCKS_PER_GROUP) * head.readUInt32BE(XFS_BLOCK_BYTES);
  const largest = MAX_XFS_GROUPS * groupBytes;
  if (sizeBytes <= largest) return;
  throw new AppError(
    'invalid_argument',
    `this xfs can grow only to ${formatSize(largest)}, because a larger growth could use up the memory of its host, and would ` +
      `make each mount slow. Create a volume of ${formatSize(sizeBytes)}, and copy the data into it`,
  );
}

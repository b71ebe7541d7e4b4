/** Prepares the file system in the data of a clone, before anybody mounts it. */
import { randomBytes } from 'node:crypto';
import { open } from 'node:fs/promises';
import type { FileSystem } from '../../config/values.js';
import { AppError } from '../../errors.js';
import { BTRFS_CHECKSUMS } from './btrfs-checksums.js';
import { rejectExcessiveGrowth } from './growth-limits.js';

/** The file system in the data of a clone. */
export interface ClonedFileSystem {
  readonly fs: FileSystem;
  /** The size to which it will grow; null if it has that size already. */
  readonly growsToBytes: number | null;
  /** True if this host can grow it while it is mounted. */
  readonly growsMounted: boolean;
}

const HEAD_BYTES = 4096;
/** The first superblock of btrfs, which is the only one that a mount reads, and the offsets of its fields. */
const BTRFS = {
  at: 65_536,
  bytes: 4096,
  uuid: 0x20,
  features: 0xbc,
  checksumType: 0xc4,
  metadataUuid: 0x23b,
};
const HAS_METADATA_UUID = 1 << 10;
const UUID_BYTES = 16;

/**
 * Makes the file system in this file usable beside its origin. Only btrfs needs a UUID of its own: xfs is mounted with `nouuid`, and
 * ext4 does not care.
 * @throws `invalid_argument` if it cannot grow that much
 */
export async function prepareClone(file: string, cloned: ClonedFileSystem): Promise<void> {
  const { fs, growsToBytes, growsMounted } = cloned;
  if (growsToBytes !== null) rejectExcessiveGrowth(await readHead(file), growsToBytes, growsMounted);
  if (fs === 'btrfs') await renewBtrfsUuid(file);
}

/**
 * Changes only the superblock: all other blocks keep the former UUID, as with `btrfstune -m`. But that program also commits a
 * transaction, after which the log of a volume that has crashed is unreadable, and the mount fails.
 */
async function renewBtrfsUuid(file: string): Promise<void> {
  await using handle = await open(file, 'r+');
  const { buffer: block } = await handle.read(Buffer.alloc(BTRFS.bytes), 0, BTRFS.bytes, BTRFS.at);
  const checksum = BTRFS_CHECKSUMS[block.readUInt16LE(BTRFS.checksumType)];
  const covered = block.subarray(BTRFS.uuid);
  if (!checksum || block.indexOf(checksum(covered)) !== 0)
    throw new AppError(
      'conflict',
      'the btrfs of the volume has no valid superblock: check it with "btrfs check"',
    );
  const features = block.readUInt32LE(BTRFS.features);
  if ((features & HAS_METADATA_UUID) === 0) covered.copy(block, BTRFS.metadataUuid, 0, UUID_BYTES);
  block.writeUInt32LE(features | HAS_METADATA_UUID, BTRFS.features);
  randomBytes(UUID_BYTES).copy(covered);
  checksum(covered).copy(block);
  await handle.write(block, 0, BTRFS.bytes, BTRFS.at);
}

async function readHead(file: string): Promise<Buffer> {
  await using handle = await open(file, 'r');
  return (await handle.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0)).buffer;
}

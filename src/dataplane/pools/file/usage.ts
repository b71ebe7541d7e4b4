/** Reads how much of its pool a backing file occupies. */
import { constants } from 'node:fs';
import { lstat } from 'node:fs/promises';
import { openUntrusted } from '../../../lib/untrusted-files.js';
import type { HostPaths } from '../../host-paths.js';
import { HEAD_BYTES, type ReplicaKey, type ReplicaUsage } from '../pool.js';
import { backingFile } from './layout.js';
import { onPool } from './pool-directory.js';

/** Measures what a replica takes from its pool (`Pool.usage`). */
export function readUsage(paths: HostPaths, replica: ReplicaKey): Promise<ReplicaUsage | null> {
  return onPool(replica.pool, () => measure(paths.view(backingFile(paths, replica)))).catch(() => null);
}

/** Returns how many bytes the backing file occupies on the disk; undefined if unknown. */
export async function usedBytes(
  paths: HostPaths,
  { pool, volumeId }: ReplicaKey,
): Promise<number | undefined> {
  const file = paths.view(backingFile(paths, { pool, volumeId }));
  return onPool(pool, () => allocatedBytesOf(file)).catch(() => undefined);
}

/** Returns how many bytes a file occupies on the disk. */
export async function allocatedBytesOf(file: string): Promise<number> {
  // stat(2) counts blocks of 512 bytes, regardless of the block size of the file system.
  return (await lstat(file)).blocks * 512;
}

/** Reads the first bytes of a replica (`Pool.readHead`). */
export function readHead(paths: HostPaths, replica: ReplicaKey): Promise<Buffer> {
  return onPool(replica.pool, () => headOf(paths.view(backingFile(paths, replica))));
}

export async function headOf(file: string): Promise<Buffer> {
  await using handle = await openUntrusted(file, constants.O_RDONLY);
  return (await handle.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0)).buffer;
}

async function measure(file: string): Promise<ReplicaUsage> {
  const head = await headOf(file);
  return { allocatedBytes: await allocatedBytesOf(file), idleBytes: idleBytes(head) };
}

/**
 * How much space a file system keeps for itself without writing to it: it is not free, but takes no space in
 * the pool. Depends only on mkfs, so it is also correct while the file system is mounted.
 */
export function idleBytes(head: Buffer): number {
  const bytes = claimedIdleBytes(head);
  // Whoever can write to the volume chooses the numbers in its superblock.
  return Number.isFinite(bytes) ? Math.max(0, bytes) : 0;
}

function claimedIdleBytes(head: Buffer): number {
  if (head.toString('latin1', 0, 4) === 'XFSB') return xfsIdleBytes(head);
  const superblock = head.subarray(1024);
  return superblock.readUInt16LE(0x38) === 0xef53 ? ext4IdleBytes(superblock) : 0;
}

/**
 * The tables of inodes that no file uses, and space into which the block group descriptors can grow. Not the
 * journal: ext4 writes to all of it, one block after the other (fs/ext4/ext4.h, struct ext4_super_block).
 */
function ext4IdleBytes(superblock: Buffer): number {
  const at = (offset: number) => superblock.readUInt32LE(offset);
  const clusterBytes = 1024 << at(0x1c);
  const journal = at(0x148) * 2 ** 32 + at(0x14c);
  const usedInodes = (at(0x00) - at(0x10)) * superblock.readUInt16LE(0x58);
  // mkfs writes the descriptors into some of the groups. It writes the reserved descriptor blocks only once.
  const groups = Math.ceil((at(0x150) * 2 ** 32 + at(0x04)) / at(0x20));
  const copies = [3, 5, 7].reduce((sum, base) => sum + Math.floor(Math.log(groups) / Math.log(base)), 2);
  const descriptors = copies * groups * (superblock.readUInt16LE(0xfe) || 32);
  const written = usedInodes + descriptors + superblock.readUInt16LE(0xce) * clusterBytes;
  return at(0x248) * clusterBytes - journal - written;
}

const XFS_RESERVED_BLOCKS = 8192;
const XFS_BLOCKS_PER_GROUP = 8;
const XFS_HEADER_BYTES = 56;
const XFS_MIN_BLOCK_BYTES = 512;

/**
 * xfs takes from the free space what its B-trees need at most, and a reserve for transactions (struct
 * xfs_dsb; the functions xfs_default_resblks, xfs_finobt_calc_reserves, xfs_refcountbt_calc_reserves and
 * xfs_rmapbt_calc_reserves).
 */
function xfsIdleBytes(head: Buffer): number {
  const blockBytes = head.readUInt32BE(4);
  // With smaller blocks, a tree would never reach its root.
  if (blockBytes < XFS_MIN_BLOCK_BYTES) return 0;
  const blocks = Number(head.readBigUInt64BE(8));
  const [groupBlocks, groups, logBlocks] = [84, 88, 96].map((offset) => head.readUInt32BE(offset)) as [
    number,
    number,
    number,
  ];
  const features = head.readUInt32BE(212);
  /** Returns the number of blocks of a B-tree whose blocks are all half full. */
  const treeBlocks = (records: number, recordBytes: number, keyBytes: number) => {
    const most = (entryBytes: number) => Math.floor((blockBytes - XFS_HEADER_BYTES) / entryBytes / 2);
    let level = Math.ceil(records / most(recordBytes));
    let total = level;
    while (level > 1) total += level = Math.ceil(level / most(keyBytes + 4));
    return total;
  };
  const inodeChunks = (groupBlocks * head.readUInt16BE(106)) / 64;
  const trees =
    (features & 1 ? treeBlocks(inodeChunks, 16, 4) : 0) +
    (features & 2 ? treeBlocks(groupBlocks, 24, 40) : 0) +
    (features & 4 ? treeBlocks(groupBlocks, 12, 4) : 0);
  const reserve = Math.min(XFS_RESERVED_BLOCKS, Math.floor(blocks / 20));
  return (
    (reserve + (trees * (blocks - logBlocks)) / groupBlocks + groups * XFS_BLOCKS_PER_GROUP) * blockBytes
  );
}

/** Recognizes a file system that another program has made. */
import type { FileSystem } from '../../config/values.js';
import type { SectorBytes } from '../../config/volume-options/mkfs-options.js';

const EXT = { magic: 1024 + 0x38, logBlockSize: 1024 + 0x18 } as const;
const XFS_SECTOR_SIZE = 102;
const BTRFS_MAGIC = 65_536 + 0x40;

/** How many bytes `identifyFileSystem` needs. */
export const IDENTIFYING_BYTES = 65_536 + 4096;

/** A file system, and the largest sectors on which it can be mounted. */
export interface FoundFileSystem {
  readonly fs: FileSystem;
  readonly sectorBytes: SectorBytes;
}

/**
 * Returns null unless the first bytes of a disk have the signature of exactly one file system, which volumes
 * can have. ext2 and ext3 count as ext4.
 */
export function identifyFileSystem(head: Buffer): FoundFileSystem | null {
  if (head.length < IDENTIFYING_BYTES) return null;
  const hasText = (offset: number, text: string) =>
    head.toString('latin1', offset, offset + text.length) === text;
  const found: FoundFileSystem[] = [];
  if (head.readUInt16LE(EXT.magic) === 0xef53)
    found.push({ fs: 'ext4', sectorBytes: head.readUInt32LE(EXT.logBlockSize) < 2 ? 512 : 4096 });
  if (hasText(0, 'XFSB'))
    found.push({ fs: 'xfs', sectorBytes: head.readUInt16BE(XFS_SECTOR_SIZE) < 4096 ? 512 : 4096 });
  // Another signature beside that of a btrfs may be left over from an earlier file system.
  if (hasText(BTRFS_MAGIC, '_BHRfS_M')) return null;
  return found.length === 1 ? (found[0] ?? null) : null;
}

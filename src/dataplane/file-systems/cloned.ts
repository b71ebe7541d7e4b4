/** Prepares the file system in the data of a clone, before anybody mounts it. */
import { open } from 'node:fs/promises';
import type { FileSystem } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { mustRun } from '../command.js';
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

/**
 * Makes the file system in this file usable beside its origin. Only btrfs needs a UUID of its own: xfs is mounted with `nouuid`, and
 * ext4 does not care.
 * @throws `invalid_argument` if it cannot grow that much
 */
export async function prepareClone(ctx: Ctx, file: string, cloned: ClonedFileSystem): Promise<void> {
  const { fs, growsToBytes, growsMounted } = cloned;
  if (growsToBytes !== null) rejectExcessiveGrowth(await readHead(file), growsToBytes, growsMounted);
  // Unlike -u, -m writes only the superblocks, however large the file system is.
  if (fs === 'btrfs') await mustRun(ctx, 'btrfstune', ['-f', '-m', file]);
}

async function readHead(file: string): Promise<Buffer> {
  await using handle = await open(file, 'r');
  return (await handle.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0)).buffer;
}

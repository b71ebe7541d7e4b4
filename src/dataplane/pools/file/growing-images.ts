/**
 * Knows how much the image of each growing pool can still get from its disk. Like the ledger it is global,
 * because all readers of a pool's space must see the same numbers.
 */
import { lstat, stat, statfs } from 'node:fs/promises';
import path from 'node:path';
import { unlessMissing } from '../../../lib/files.js';
import { GROWTH_UNIT_BYTES, shortfallOf } from '../pool-space.js';
import { POOL_BALLOON } from './layout.js';
import { claimedBytesOn } from './ledger.js';

/** ext4 cannot store a file of 16 TiB. */
const MAX_IMAGE_BYTES = 2 ** 44 - 2 ** 32;

/** The directory of a growing pool -> that of its image. Both are paths in the plugin. */
const images = new Map<string, string>();

/** @param imageDirectory null for a pool that does not grow, or not any more */
export function setGrowingImage(poolDirectory: string, imageDirectory: string | null): void {
  if (imageDirectory === null) images.delete(poolDirectory);
  else images.set(poolDirectory, imageDirectory);
}

export interface Growth {
  /** What its file system has on the disk now. */
  readonly presentBytes: number;
  /** 0 for a pool that does not grow. */
  readonly growthBytes: number;
}

export async function growthOf(poolDirectory: string, fileSystemBytes: number): Promise<Growth> {
  const directory = images.get(poolDirectory);
  if (directory === undefined) return { presentBytes: fileSystemBytes, growthBytes: 0 };
  const presentBytes = fileSystemBytes - (await balloonBytesOf(poolDirectory));
  // The pool still works if somebody has moved that directory.
  const availableBytes = (await unlessMissing(availableBytesIn(directory))) ?? 0;
  const bytes = Math.min(availableBytes, Math.max(0, MAX_IMAGE_BYTES - presentBytes));
  return { presentBytes, growthBytes: bytes - (bytes % GROWTH_UNIT_BYTES) };
}

/** Returns how much of its image a mounted pool has given back. */
export async function balloonBytesOf(poolDirectory: string): Promise<number> {
  return (await unlessMissing(lstat(path.join(poolDirectory, POOL_BALLOON))))?.size ?? 0;
}

/** Returns the ID of the disk from which a pool grows, as in `PoolDisk`. */
export async function growthDiskOf(poolDirectory: string): Promise<string | undefined> {
  const directory = images.get(poolDirectory);
  const found = directory === undefined ? null : await unlessMissing(stat(directory));
  return found ? String(found.dev) : undefined;
}

/** Returns the free bytes of a disk, without its reserve and the claims of pools on it. */
export async function availableBytesIn(directory: string): Promise<number> {
  const [{ dev }, { bavail, blocks, bsize }] = await Promise.all([stat(directory), statfs(directory)]);
  const freeBytes = bavail * bsize - claimedBytesOn(String(dev));
  return Math.max(0, -shortfallOf({ sizeBytes: blocks * bsize, freeBytes }));
}

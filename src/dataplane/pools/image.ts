/**
 * Creates and extends the image of a pool: a file with an XFS.
 *
 * INVARIANT: an image has all of its blocks. If a sparse one met a full disk, its XFS would fail, and with it all of its volumes.
 */
import { lstat, open, rm, stat, statfs, truncate } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { formatSize } from '../../lib/size.js';
import { mustSucceed, reportsErrno, runCommand } from '../command.js';
import { makeDirectory } from '../directories.js';
import type { HostPaths } from '../host-paths.js';
import { claimedBytesOn } from '../store/file/ledger.js';
import { overwriteInPlace } from '../store/file/replica-directory.js';
import { allocatedBytesOf } from '../store/file/usage.js';
import { shortfallOf } from '../store/pool-space.js';
import { commitSource, type PoolSource, sourceFile, unfinishedFile } from './sources.js';
import { makeXfs } from './xfs.js';

/** ext4 needs some seconds for each TiB. */
const ALLOCATE_MS = 10 * 60_000;

/** An image, by its path on the host. */
interface Image {
  readonly pool: string;
  readonly file: string;
}

/**
 * Creates the image of a new pool. Leaves nothing behind if it fails.
 * @throws `no_space`; `unavailable` if the disk cannot reserve space
 */
export async function createImage(
  ctx: Ctx,
  paths: HostPaths,
  source: PoolSource,
  sizeBytes: number,
): Promise<void> {
  const image = { pool: source.pool, file: unfinishedFile(paths, source) };
  const file = paths.view(image.file);
  await makeDirectory(paths, paths.poolImages);
  await overwriteInPlace(ctx, paths.view(paths.poolImages));
  try {
    await rm(file, { force: true });
    await (await open(file, 'wx', 0o600)).close();
    await allocate(ctx, paths, image, sizeBytes);
    await failPoint('before pool mkfs');
    await makeXfs(ctx, file, ['-s', 'size=4096']);
    // mkfs may zero a range by freeing its blocks.
    await allocate(ctx, paths, image, sizeBytes);
    await failPoint('before pool commit');
    await commitSource(paths, source);
  } catch (reason) {
    await rm(file, { force: true });
    throw reason;
  }
}

/** Returns the size of an image. */
export async function sizeOfImage(paths: HostPaths, source: PoolSource): Promise<number> {
  return (await lstat(paths.view(sourceFile(paths, source)))).size;
}

/** True if the image lacks blocks, for example because somebody has restored it from a backup. */
export async function isSparse(paths: HostPaths, source: PoolSource): Promise<boolean> {
  return (await allocatedBytesOf(paths.view(sourceFile(paths, source)))) < (await sizeOfImage(paths, source));
}

/**
 * Gives an image all blocks for at least its present size, also while it is mounted.
 * @throws like `createImage`; then the size stays
 */
export function extendImage(
  ctx: Ctx,
  paths: HostPaths,
  source: PoolSource,
  sizeBytes: number,
): Promise<void> {
  return allocate(ctx, paths, { pool: source.pool, file: sourceFile(paths, source) }, sizeBytes);
}

/** The size changes only after the file has all blocks, so a crash leaves no holes. */
async function allocate(ctx: Ctx, paths: HostPaths, image: Image, sizeBytes: number): Promise<void> {
  const file = paths.view(image.file);
  // This frees the blocks that an interrupted or failed growth has left beyond the end.
  const trim = async () => truncate(file, (await lstat(file)).size);
  await trim();
  await requireRoom(paths, image, sizeBytes - (await allocatedBytesOf(file)));
  try {
    await reserveBlocks(ctx, paths, image, sizeBytes);
  } catch (reason) {
    await trim();
    throw reason;
  }
  await failPoint('after pool allocation');
  await using handle = await open(file, 'r+');
  if ((await handle.stat()).size < sizeBytes) await handle.truncate(sizeBytes);
  await handle.sync();
}

/** The disk keeps its reserve, and what the volumes of other pools on it have claimed. */
async function requireRoom(paths: HostPaths, { pool }: Image, bytes: number): Promise<void> {
  const directory = paths.view(paths.poolImages);
  const [{ dev }, { bavail, blocks, bsize }] = await Promise.all([stat(directory), statfs(directory)]);
  const freeBytes = bavail * bsize - claimedBytesOn(String(dev));
  const available = Math.max(0, -shortfallOf({ sizeBytes: blocks * bsize, freeBytes }));
  if (bytes <= available) return;
  throw new AppError(
    'no_space',
    `the image of pool ${pool} needs ${formatSize(bytes)} now, but the disk of ${paths.poolImages} has only ` +
      `${formatSize(available)} available: free some space on it, or choose a smaller size`,
  );
}

async function reserveBlocks(ctx: Ctx, paths: HostPaths, image: Image, sizeBytes: number): Promise<void> {
  const file = paths.view(image.file);
  const args = ['--keep-size', '--length', String(sizeBytes), file];
  const result = await runCommand(ctx, 'fallocate', args, { timeoutMs: ALLOCATE_MS });
  // Some file systems report success, and reserve nothing.
  if (result.code === 0 && (await allocatedBytesOf(file)) >= sizeBytes) return;
  const what = `cannot reserve ${formatSize(sizeBytes)} for the image of pool ${image.pool}`;
  if (reportsErrno(result.stderr, 'ENOSPC'))
    throw new AppError('no_space', `${what}: the disk of ${paths.poolImages} is full; free some space on it`);
  if (!result.stderr.includes('supported')) mustSucceed('fallocate', result);
  throw new AppError(
    'unavailable',
    `${what}: the file system of ${paths.poolImages} cannot reserve space; use a device instead (--device)`,
  );
}

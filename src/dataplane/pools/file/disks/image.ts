/**
 * Creates and extends the image of a pool: a file with an XFS.
 *
 * INVARIANT: an image has all blocks that its XFS can write: only its balloon has holes (image-balloon.ts).
 * On a full disk, the XFS of a sparse image would fail, and so would all its volumes.
 */
import { link, lstat, open, rm, stat, symlink, truncate } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { removeDurably, syncPath, unlessMissing, writeFileAtomic } from '../../../../lib/files.js';
import { type HostFile, locateOnHost } from '../../../../lib/host-root.js';
import { onDisk } from '../../../../lib/on-disk.js';
import { formatSize } from '../../../../lib/size.js';
import { quote } from '../../../../lib/text.js';
import { hasEntry } from '../../../../lib/untrusted-files.js';
import { mustSucceed, reportsErrno, reportsUnsupported, runCommand } from '../../../command.js';
import { makeDirectory } from '../../../directories.js';
import type { HostPaths } from '../../../host-paths.js';
import { contains } from '../../../../lib/mount-info.js';
import { availableBytesIn, balloonBytesOf } from '../growing-images.js';
import { identify } from '../pool-directory.js';
import { overwriteInPlace } from '../replica-directory.js';
import { allocatedBytesOf } from '../usage.js';
import {
  commitSource,
  growthMarker,
  imageNote,
  type PoolSource,
  sourceFile,
  syncSources,
  unfinishedFile,
} from './sources.js';
import { layoutForGrowth, makeXfs } from './xfs.js';

/** ext4 needs some seconds for each TiB. */
export const ALLOCATE_MS = 10 * 60_000;

export interface Image extends HostFile {
  readonly pool: string;
}

export interface ImageMedium {
  readonly sizeBytes: number;
  /** Then `sizeBytes` is only its first size. */
  readonly isGrowing?: boolean;
  /** A directory of the host, in place of `HostPaths.poolImages`. */
  readonly directory?: string | undefined;
}

/**
 * Checks the directory that the user has named for an image, and returns its path without links. It is never
 * created: maybe its disk is not mounted.
 * @throws `invalid_argument`
 */
export async function resolveDirectory(paths: HostPaths, given: string): Promise<string> {
  const reject = (why: string) => new AppError('invalid_argument', `directory ${quote(given)} ${why}`);
  if (!path.isAbsolute(given)) throw reject('is not allowed: give its absolute path');
  const { onHost, inPlugin } = await locateOnHost(paths.view, path.resolve(given));
  const found = await onDisk(onHost, () => unlessMissing(stat(inPlugin)));
  if (found?.isDirectory() !== true)
    throw reject('does not exist on this host: mount its disk, and create it');
  if (contains((await locateOnHost(paths.view, paths.state)).onHost, onHost))
    throw reject(`is in ${paths.state}: choose a directory outside of it, or leave the option out`);
  return onHost;
}

/**
 * Creates the image of a new pool. Leaves nothing behind if it fails.
 * @throws `no_space`; `unavailable` if the disk cannot reserve space; `conflict` if the directory has a file
 * of that name
 */
export async function createImage(
  ctx: Ctx,
  paths: HostPaths,
  source: PoolSource,
  { directory, sizeBytes, isGrowing = false }: ImageMedium,
): Promise<void> {
  await makeDirectory(paths, paths.poolImages);
  await discardUnfinishedImage(paths, source);
  if (directory !== undefined) await linkUnfinished(paths, source, directory);
  try {
    const image = await locate(paths, source, unfinishedFile(paths, source));
    await (await open(image.inPlugin, 'wx', 0o600)).close();
    await overwriteInPlace(ctx, image.inPlugin);
    await allocate(ctx, image, sizeBytes);
    await failPoint('before pool mkfs');
    await makeXfs(ctx, image.inPlugin, ['-s', 'size=4096', ...(isGrowing ? layoutForGrowth(sizeBytes) : [])]);
    // mkfs may zero a range by freeing its blocks.
    await allocate(ctx, image, sizeBytes);
    if (isGrowing) await writeFileAtomic(paths.view(growthMarker(paths, source)), '');
    await failPoint('before pool commit');
    await (directory === undefined ? commitSource(paths, source) : commitLink(paths, source, image));
  } finally {
    await discardUnfinishedImage(paths, source);
  }
}

async function locate(paths: HostPaths, { pool }: PoolSource, file: string): Promise<Image> {
  return { pool, ...(await locateOnHost(paths.view, file)) };
}

/** The link comes first, so that the next start finds what a crash has left in the other directory. */
async function linkUnfinished(paths: HostPaths, source: PoolSource, directory: string): Promise<void> {
  const [finished, unfinished] = [sourceFile(paths, source), unfinishedFile(paths, source)];
  const there = (file: string) => path.join(directory, path.basename(file));
  const { inPlugin } = await locateOnHost(paths.view, directory);
  const { uid, mode } = await stat(inPlugin);
  if (uid !== 0 || (mode & 0o022) !== 0)
    throw new AppError(
      'invalid_argument',
      `other users than root could replace an image in ${directory}: use a directory of its own (install -d -m 700 ${directory}/openebs)`,
    );
  for (const file of [finished, unfinished])
    if (await hasEntry(path.join(inPlugin, path.basename(file))))
      throw new AppError(
        'conflict',
        `${there(file)} exists already: choose another directory or another name for the pool`,
      );
  await symlink(there(unfinished), paths.view(unfinished));
  await syncSources(paths, source);
}

async function commitLink(paths: HostPaths, source: PoolSource, unfinished: HostFile): Promise<void> {
  const finished = finishedOf(unfinished);
  await link(unfinished.inPlugin, finished.inPlugin);
  await syncPath(path.dirname(finished.inPlugin));
  await failPoint('before pool link');
  await symlink(finished.onHost, paths.view(sourceFile(paths, source)));
  await syncSources(paths, source);
}

function finishedOf({ onHost, inPlugin }: HostFile): HostFile {
  const cut = (file: string) => file.slice(0, -path.extname(file).length);
  return { onHost: cut(onHost), inPlugin: cut(inPlugin) };
}

/**
 * Deletes what the creation of an image has left, also in another directory. Keeps an image whose pool
 * exists.
 */
export async function discardUnfinishedImage(paths: HostPaths, source: PoolSource): Promise<void> {
  const unfinished = await locate(paths, source, unfinishedFile(paths, source));
  const finished = finishedOf(unfinished).inPlugin;
  const identity = await identify(unfinished.inPlugin);
  const isCommitted = await hasEntry(paths.view(sourceFile(paths, source)));
  if (!isCommitted && identity !== null && identity === (await identify(finished))) await rm(finished);
  if (!isCommitted) await rm(paths.view(growthMarker(paths, source)), { force: true });
  await rm(unfinished.inPlugin, { force: true });
  await rm(paths.view(unfinishedFile(paths, source)), { force: true });
}

/** Deletes the image of a pool that is not mounted, with its note and its link. */
export async function deleteImage(paths: HostPaths, source: PoolSource): Promise<void> {
  const image = await locateImage(paths, source);
  await removeDurably(paths.view(imageNote(paths, source)));
  await rm(image.inPlugin, { force: true });
  await removeDurably(paths.view(sourceFile(paths, source)));
  await rm(paths.view(growthMarker(paths, source)), { force: true });
}

export function locateImage(paths: HostPaths, source: PoolSource): Promise<Image> {
  return locate(paths, source, sourceFile(paths, source));
}

/** Returns the size of an image, with its holes. */
export async function sizeOfImage(paths: HostPaths, source: PoolSource): Promise<number> {
  return (await lstat((await locateImage(paths, source)).inPlugin)).size;
}

/** Returns more than 0 if a mounted image lacks blocks, for example after somebody has restored it. */
export async function missingBytesOf(file: string, poolDirectory: string): Promise<number> {
  return (await lstat(file)).size - (await balloonBytesOf(poolDirectory)) - (await allocatedBytesOf(file));
}

/**
 * Gives a file at least this size, and all its blocks. The size changes last, so a crash leaves no holes.
 * @throws like `createImage`
 */
export async function allocate(ctx: Ctx, image: Image, sizeBytes: number): Promise<void> {
  await reserve(ctx, image, sizeBytes);
  await using handle = await open(image.inPlugin, 'r+');
  if ((await handle.stat()).size < sizeBytes) await handle.truncate(sizeBytes);
  await handle.sync();
}

/** Like `allocate`, but the file keeps its size. */
export async function reserve(ctx: Ctx, image: Image, sizeBytes: number): Promise<void> {
  const file = image.inPlugin;
  // This frees the blocks that an interrupted or failed growth has left beyond the end.
  const trim = async () => truncate(file, (await lstat(file)).size);
  await trim();
  await requireRoom(image, sizeBytes - (await allocatedBytesOf(file)));
  try {
    await reserveBlocks(ctx, image, sizeBytes);
  } catch (reason) {
    await trim();
    throw reason;
  }
  await failPoint('after pool allocation');
}

/** @throws `no_space` unless the disk of the image can give it this much more */
export async function requireRoom({ pool, onHost, inPlugin }: Image, bytes: number): Promise<void> {
  const available = await availableBytesIn(path.dirname(inPlugin));
  if (bytes <= available) return;
  throw new AppError(
    'no_space',
    `the image of pool ${pool} needs ${formatSize(bytes)} now, but the disk of ${path.dirname(onHost)} has only ` +
      `${formatSize(available)} available: free some space on it, or choose a smaller size`,
  );
}

async function reserveBlocks(ctx: Ctx, image: Image, sizeBytes: number): Promise<void> {
  const file = image.inPlugin;
  const args = ['--keep-size', '--length', String(sizeBytes), file];
  const result = await runCommand(ctx, 'fallocate', args, { timeoutMs: ALLOCATE_MS });
  // Some file systems report success, and reserve nothing.
  if (result.code === 0 && (await allocatedBytesOf(file)) >= sizeBytes) return;
  const directory = path.dirname(image.onHost);
  const what = `cannot reserve ${formatSize(sizeBytes)} for the image of pool ${image.pool}`;
  if (reportsErrno(result.stderr, 'ENOSPC'))
    throw new AppError('no_space', `${what}: the disk of ${directory} is full; free some space on it`);
  if (!reportsUnsupported(result)) mustSucceed('fallocate', result);
  throw new AppError(
    'unavailable',
    `${what}: the file system of ${directory} cannot reserve space; use a device instead (--device)`,
  );
}

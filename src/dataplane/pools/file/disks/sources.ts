/**
 * Says which pools the plugin has created, and so mounts itself: an image or a device with an XFS. To all
 * other code they are directories like any other pool.
 *
 * INVARIANT: one file is the truth about each of them, the image itself or a file with the UUID of the
 * device. It gets its name when the file system is complete, and it is the last thing that a removal deletes.
 * For an image in another directory, it is a symbolic link. If somebody removes an image, its pool still
 * exists, because the note of image-identity.ts remains.
 */
import { link, readdir, readFile, unlink } from 'node:fs/promises';
import path from 'node:path';
import { poolPattern } from '../../../../config/values.js';
import { syncPath, unlessMissing } from '../../../../lib/files.js';
import type { HostPaths } from '../../../host-paths.js';

/** What the plugin mounts at a pool. */
export interface PoolSource {
  readonly pool: string;
  readonly kind: 'image' | 'device';
  /** An image that grows by itself, as far as its disk allows. */
  readonly isGrowing?: boolean;
}

/** Not `.img`, by which the plugin recognizes the loop devices of volumes. */
const ENDINGS = { image: '.xfs', device: '.uuid' } as const;
const UNFINISHED = '.new';
const NOTE = '.id';
const GROWS = '.grows';

function directoryOf(paths: HostPaths, kind: PoolSource['kind']): string {
  return kind === 'image' ? paths.poolImages : paths.poolDevices;
}

/** Returns the path on the host of the image, or of the file with the UUID of the device. */
export function sourceFile(paths: HostPaths, { pool, kind }: PoolSource): string {
  return path.join(directoryOf(paths, kind), `${pool}${ENDINGS[kind]}`);
}

/** Returns the path on the host of the note that identifies the image. */
export function imageNote(paths: HostPaths, { pool }: PoolSource): string {
  return path.join(paths.poolImageIds, `${pool}${NOTE}`);
}

/** Returns the path on the host of the empty file that makes an image a growing one. */
export function growthMarker(paths: HostPaths, { pool }: PoolSource): string {
  return path.join(paths.poolImages, `${pool}${GROWS}`);
}

/** Returns the path that `sourceFile` has until its file system is complete. */
export function unfinishedFile(paths: HostPaths, source: PoolSource): string {
  return `${sourceFile(paths, source)}${UNFINISHED}`;
}

/** Lists the complete pools, or with `isUnfinished` those whose creation was interrupted. */
export async function listSources(paths: HostPaths, { isUnfinished = false } = {}): Promise<PoolSource[]> {
  const sources: PoolSource[] = [];
  const growing = await listPools(paths, paths.poolImages, GROWS);
  for (const kind of ['image', 'device'] as const) {
    const ending = `${ENDINGS[kind]}${isUnfinished ? UNFINISHED : ''}`;
    const present = await listPools(paths, directoryOf(paths, kind), ending);
    const noted = kind === 'image' && !isUnfinished ? await listPools(paths, paths.poolImageIds, NOTE) : [];
    for (const pool of new Set([...present, ...noted]))
      sources.push({ pool, kind, ...(kind === 'image' && growing.includes(pool) && { isGrowing: true }) });
  }
  return sources;
}

async function listPools(paths: HostPaths, directory: string, ending: string): Promise<string[]> {
  const names = (await unlessMissing(readdir(paths.view(directory)))) ?? [];
  const pools = names.filter((name) => name.endsWith(ending)).map((name) => name.slice(0, -ending.length));
  return pools.filter((pool) => poolPattern.test(pool));
}

/** Returns the UUID in a file of a device pool. */
export async function readUuid(paths: HostPaths, file: string): Promise<string> {
  return (await readFile(paths.view(file), 'utf8')).trim();
}

/**
 * Creates the source file of a pool durably. Unlike a rename, it never replaces a file that somebody has put
 * there.
 */
export async function commitSource(paths: HostPaths, source: PoolSource): Promise<void> {
  const unfinished = paths.view(unfinishedFile(paths, source));
  await link(unfinished, paths.view(sourceFile(paths, source)));
  await unlink(unfinished);
  await syncSources(paths, source);
}

/** Waits until the disk has the changes to the names of the files. */
export async function syncSources(paths: HostPaths, { kind }: PoolSource): Promise<void> {
  for (const directory of [directoryOf(paths, kind), paths.state]) await syncPath(paths.view(directory));
}

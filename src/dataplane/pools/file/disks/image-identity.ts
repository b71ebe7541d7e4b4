/**
 * Decides whether the file at the path of a pool's image is the one with its current data.
 *
 * A mounted pool keeps the file that it has opened, whatever happens to its path. So while it is mounted, the
 * device and the inode of the two are compared. Devices get other numbers at a boot, so the host also notes
 * the inode and the birth time of the file that it has mounted, and mounts no other one until somebody
 * deletes that note.
 */
import type { BigIntStats } from 'node:fs';
import { lstat, readFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { syncPath, unlessMissing, writeFileAtomic } from '../../../../lib/files.js';
import { findHostRoot, type HostFile, locateOnHost } from '../../../../lib/host-root.js';
import { onDisk } from '../../../../lib/on-disk.js';
import { runCommand } from '../../../command.js';
import { makeDirectory } from '../../../directories.js';
import type { HostPaths } from '../../../host-paths.js';
import { deviceNumbers } from '../../../sysfs.js';
import { imageNote, type PoolSource, sourceFile } from './sources.js';

const HELP = '"docker openebs explain the-image-of-a-pool-was-moved"';
/** The loop devices of plugin/roles/pool.c. */
const IMAGE_LOOPS = { first: 2000, count: 256 };

/** The file to which the path of an image leads now. */
export interface ImageFile extends HostFile {
  /** `MAJOR:MINOR INODE`, which identifies it until the next boot. Null: there is no such file. */
  readonly identity: string | null;
  /** Identifies it beyond a boot; empty if there is no such file. */
  readonly birth: string;
}

/**
 * Follows the path of an image.
 * @throws `unavailable` if its disk does not answer
 */
export function findPoolImage(paths: HostPaths, source: PoolSource): Promise<ImageFile> {
  return onDisk(diskOfImage(source), async () => {
    const file = await locateOnHost(paths.view, sourceFile(paths, source));
    const found = await unlessMissing(lstat(file.inPlugin, { bigint: true }));
    return { ...file, identity: found && identityOf(found), birth: found === null ? '' : birthOf(found) };
  });
}

/**
 * True if the path of an image leads to the file with this identity. Each check of a volume asks, so it first
 * tries one call, which is enough unless the path has links.
 * @throws as `findPoolImage`
 */
export async function isAtItsPath(paths: HostPaths, source: PoolSource, identity: string): Promise<boolean> {
  const file = path.join(await findHostRoot(paths.view), sourceFile(paths, source));
  const found = await onDisk(diskOfImage(source), () => lstat(file, { bigint: true }).catch(() => null));
  return (
    (found && identityOf(found)) === identity || (await findPoolImage(paths, source)).identity === identity
  );
}

function diskOfImage({ pool }: PoolSource): string {
  return `the disk with the image of pool ${pool}`;
}

function identityOf({ dev, ino }: BigIntStats): string {
  return `${deviceNumbers(dev).join(':')} ${String(BigInt.asUintN(64, ino))}`;
}

/**
 * True for a device that the plugin has made from an image. Somebody may have mounted another disk at the
 * pool.
 */
export function isImageDevice(device: string): boolean {
  const index = Number(/^\/dev\/loop(\d+)$/.exec(device)?.[1]) - IMAGE_LOOPS.first;
  return index >= 0 && index < IMAGE_LOOPS.count;
}

/** Identifies the file of a loop device, as in `ImageFile`. Null if it has none. */
export async function identifyLoopFile(ctx: Ctx, device: string): Promise<string | null> {
  const { stdout } = await runCommand(ctx, 'losetup', [
    '--noheadings',
    '--output',
    'BACK-MAJ:MIN,BACK-INO',
    device,
  ]);
  return /^\s*(\d+:\d+)\s+(\d+)\s*$/.exec(stdout)?.slice(1).join(' ') ?? null;
}

/** Returns the error for a pool that is mounted from another file than the one at the path of its image. */
export function movedImageError(paths: HostPaths, source: PoolSource, device: string): AppError {
  return new AppError(
    'conflict',
    `pool ${source.pool} is mounted from a file that is no longer at ${sourceFile(paths, source)}: somebody has moved, replaced or ` +
      'deleted its image, or has mounted a disk over it. The plugin has stopped the writes of its volumes. Do not reboot or unmount ' +
      `the pool: ${device} may have the only current data. Unmount that disk or put the same file back, or else save the data as in ${HELP}`,
  );
}

/**
 * Checks that an image may be mounted.
 * @throws `unavailable` if it is missing, or is not the file that was mounted last
 */
export async function rejectOtherImage(
  paths: HostPaths,
  source: PoolSource,
  image: ImageFile,
): Promise<void> {
  if (image.identity === null)
    throw new AppError('unavailable', `its image ${image.onHost} is missing: mount its disk, or see ${HELP}`);
  const note = imageNote(paths, source);
  const [directory, file] = (await unlessMissing(readFile(paths.view(note), 'utf8')))?.split('\n') ?? [];
  // In a copy of the whole state directory, every file has a new identity, so the note does not apply.
  if (file === undefined || directory !== (await identifyNotes(paths))) return;
  if (isSameBirth(file, image.birth)) return;
  throw new AppError(
    'unavailable',
    `${image.onHost} is not the file that this host has mounted last, and may lack the last writes. Bring that file back, for example ` +
      `unmount the disk that hides it. If this one is a complete copy, or the other is lost, delete ${note}`,
  );
}

/** Durably records which file is mounted. Writes nothing if the note is already correct. */
export async function noteImage(paths: HostPaths, source: PoolSource, image: ImageFile): Promise<void> {
  await makeDirectory(paths, paths.poolImageIds);
  const note = paths.view(imageNote(paths, source));
  const text = `${await identifyNotes(paths)}\n${image.birth}\n`;
  if ((await unlessMissing(readFile(note, 'utf8'))) === text) return;
  await writeFileAtomic(note, text);
  await syncPath(paths.view(paths.state));
}

async function identifyNotes(paths: HostPaths): Promise<string> {
  return birthOf(await lstat(paths.view(paths.poolImageIds), { bigint: true }));
}

/** The inode number alone is not enough: the first file on each new disk has the same one. */
function birthOf({ ino, birthtimeNs }: BigIntStats): string {
  return `${String(BigInt.asUintN(64, ino))} ${String(birthtimeNs)}`;
}

/**
 * Compares birth times, because some file systems renumber their inodes at each mount. Compares inodes if a
 * birth time is missing, as with an older kernel.
 */
function isSameBirth(noted: string, found: string): boolean {
  const [[notedInode, notedNs], [inode, bornNs]] = [noted.split(' '), found.split(' ')];
  return notedNs === '0' || bornNs === '0' ? notedInode === inode : notedNs === bornNs;
}

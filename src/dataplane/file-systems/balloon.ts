/**
 * A balloon is a file that takes free space away from the users of a volume's file system: it reserves blocks
 * without writing data, so it needs almost no space in the pool. It is beside `data`, where containers do not
 * see it. volumes/space/balloons.ts decides its size.
 */
import { constants } from 'node:fs';
import { type FileHandle, lstat, open, readFile, rename, statfs } from 'node:fs/promises';
import { totalmem } from 'node:os';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { mustRun } from '../command.js';
import type { MountEntry } from '../../lib/mount-info.js';
import { ext4BlocksForRoot, writeSetting } from '../sysfs.js';

/**
 * The space of a mounted file system, in bytes. `free`, `balloon` and `used` add up to the size of its
 * device, or less.
 */
export interface FileSystemSpace {
  /** How much its users can still write. */
  readonly free: number;
  readonly balloon: number;
  /** Data and metadata. Part of it may not be on the disk yet. */
  readonly used: number;
}

/** The space and the files of a mounted file system. */
export interface Measured extends FileSystemSpace {
  /** The part of `used` that files take, as far as the file system distinguishes them from its metadata. */
  readonly data?: number | undefined;
  readonly files: Files;
  /** The block device that is mounted. */
  readonly device: string;
}

/** How many files and directories a file system contains, and how many more it can store. */
export interface Files {
  readonly used: number;
  readonly free: number;
}

/** Name of the file, in the root of each volume's file system. */
export const BALLOON = '.balloon';
/** Does not follow links, because the backing file may come from an untrusted source. */
const OPEN = constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW | constants.O_NONBLOCK;

/**
 * Creates the empty balloon.
 * Call it at each mount, because a full file system may have no inode left for the file later. Returns true
 * if the balloon takes space.
 */
export async function makeBalloon(mountpoint: string): Promise<boolean> {
  const handle = await openBalloon(mountpoint);
  try {
    return (await handle.stat()).blocks > 0;
  } finally {
    await handle.close();
  }
}

async function openBalloon(mountpoint: string): Promise<FileHandle> {
  const file = path.join(mountpoint, BALLOON);
  const found = await lstat(file).catch(() => null);
  // Somebody has made something else here. It is not deleted, because it may contain data.
  if (found?.isFile() === false) await rename(file, `${file}.${found.ctime.toISOString()}`);
  return open(file, OPEN, 0o600);
}

/**
 * How much data a volume with a balloon may keep in memory before its writers have to wait for the disk.
 * Without the lower limit, some kernels let the writers of an idle device wait for no reason.
 */
const UNWRITTEN = { max_bytes: 64 * 2 ** 20, min_bytes: 16 * 2 ** 20, strict_limit: 1 };
/** Writers wait for the disk after each few pages. */
const SLOW = { min_bytes: 0, max_bytes: 256 * 2 ** 10, strict_limit: 1 };
const UNLIMITED = { strict_limit: 0, min_ratio: 0, max_ratio: 100 };

/**
 * Linux keeps up to a fifth of its memory unwritten. And a volume can fill three quarters of what its balloon
 * leaves it before that is resized (volumes/space/balloon-plan.ts), which is the next time that anybody asks.
 */
const TIGHT_BYTES = 4 * Math.max(8 * 2 ** 30, totalmem() / 4);

/**
 * True if a balloon leaves its volume so little space that unwritten data matters.
 * @param bytes the size that the balloon is about to get
 */
export async function isTight(mountpoint: string, bytes?: number): Promise<boolean> {
  const present = ((await lstat(path.join(mountpoint, BALLOON)).catch(() => null))?.blocks ?? 0) * 512;
  const { bavail, bsize } = await statfs(mountpoint);
  return (bytes ?? present) > 0 && bavail * bsize + present - (bytes ?? present) < TIGHT_BYTES;
}

/**
 * Limits how much unwritten data of a volume may be in memory, or lifts that limit.
 *
 * Call it after each mount, and when the result of `isTight` may change. A balloon cannot take the space
 * of data that is still in memory, and it waits for that data. So without a limit, another program could fill
 * the disk first. Linux before 6.2 has no such limit.
 * @param isSlow the limit is so low that it slows the writers down
 */
export async function limitUnwritten(
  ctx: Ctx,
  source: string,
  isLimited: boolean,
  isSlow = false,
): Promise<void> {
  try {
    const settings = path.join('/sys/block', path.basename(source), 'bdi');
    if (!isLimited && Number(await readFile(path.join(settings, 'strict_limit'), 'utf8')) === 0) return;
    const limits = isSlow ? SLOW : UNWRITTEN;
    for (const [name, value] of Object.entries(isLimited ? limits : UNLIMITED))
      await writeSetting(ctx, path.join(settings, name), String(value));
  } catch (err) {
    ctx.log.debug({ source, err }, 'cannot limit the data of a volume that is not on the disk yet');
  }
}

/**
 * Sets the size of the balloon. One program does all of it, and is killed when ctx.signal aborts. So a resize
 * that was given up cannot undo a later one.
 * @throws `internal` if the file system does not have that much space: the balloon then has all that was free
 */
export async function resizeBalloon(ctx: Ctx, mountpoint: string, bytes: number): Promise<void> {
  await makeBalloon(mountpoint);
  // `makeBalloon` can take long in a frozen file system.
  ctx.signal.throwIfAborted();
  await mustRun(ctx, 'openebs-mounter', ['balloon', path.join(mountpoint, BALLOON), String(bytes)]);
}

/** Measures the free and used space of a mounted file system, and its balloon. */
export async function measureSpace(mount: MountEntry, deviceBytes: number): Promise<Measured> {
  const file = await lstat(path.join(mount.mountpoint, BALLOON)).catch(() => null);
  const balloon = (file?.blocks ?? 0) * 512;
  const space = await statfs(mount.mountpoint);
  const { bavail, bfree, blocks, bsize, files, ffree } = space;
  // Includes the blocks that only root may use, because many containers run as root.
  const { dev } = await lstat(mount.mountpoint, { bigint: true });
  const free = (mount.type === 'ext4' ? await ext4BlocksForRoot(dev, space) : bavail) * bsize;
  const used = Math.max(0, deviceBytes - bfree * bsize - balloon);
  const data = Math.max(0, (blocks - bfree) * bsize - balloon);
  return { free, balloon, used, data, files: { used: files - ffree, free: ffree }, device: mount.source };
}

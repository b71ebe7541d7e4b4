/**
 * The disk of this host's OSD: a file with all its blocks, or a device.
 *
 * INVARIANTS
 * - A device is written only if it is blank, or if it begins with the label of this OSD.
 * - Zeros are only appended to the file, so they never replace data.
 */
import { constants } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { mustSucceed, reportsErrno, runCommand } from '../../../dataplane/command.js';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { listDisks, readSignature, sizeOfDisk } from '../../../dataplane/pools/file/disks/block-devices.js';
import { eraseDevice, requireBlankDevice } from '../../../dataplane/pools/file/disks/device.js';
import { allocate, reserve } from '../../../dataplane/pools/file/disks/image.js';
import { overwriteInPlace } from '../../../dataplane/pools/file/replica-directory.js';
import { AppError } from '../../../errors.js';
import { removeDurably, syncPath } from '../../../lib/files.js';
import { onDisk } from '../../../lib/on-disk.js';
import { type MemberFile, memberPath } from './member-file.js';

export const IMAGE_FILE = 'disk.img';

/** What one call of `fillDisk` writes. */
const FILL_BYTES = 512 * 2 ** 20;

/** How BlueStore begins a disk. The plugin writes it first, so that the role formats no other disk. */
function labelOf({ osdUuid }: MemberFile): string {
  return `bluestore block device\n${osdUuid}\n`;
}

export function hasLabel(disk: string, member: MemberFile): Promise<boolean> {
  const read = async () => {
    await using handle = await open(disk, 'r');
    const { buffer } = await handle.read(Buffer.alloc(labelOf(member).length), { position: 0 });
    return buffer.toString('latin1') === labelOf(member);
  };
  return onDisk(disk, read).catch(() => false);
}

/** Returns the device of the OSD, whose name can change with each boot. Null if the host has none. */
export async function findDevice(ctx: Ctx, member: MemberFile): Promise<string | null> {
  const disks = await listDisks();
  const { device: last } = member;
  if (last !== null && disks.includes(last) && (await hasLabel(last, member))) return last;
  for (const disk of disks) {
    // blkid comes first, because a disk that hangs must not block a thread of the plugin.
    const signature = await readSignature(ctx, disk).catch(() => null);
    if (signature?.type === 'ceph_bluestore' && (await hasLabel(disk, member))) return disk;
  }
  return null;
}

/**
 * Takes the space or the device of a new member. A file then needs `fillDisk`.
 * @throws `no_space`; `in_use` or `conflict` if the device is not blank
 */
export async function prepareDisk(ctx: Ctx, paths: HostPaths, member: MemberFile): Promise<void> {
  const disk = member.device ?? paths.view(memberPath(paths, IMAGE_FILE));
  if (member.device === null) {
    await (await open(disk, 'a', 0o600)).close();
    await overwriteInPlace(ctx, disk);
    await (member.pool.isQuick ? allocate : reserve)(ctx, imageOf(paths, member), member.sizeBytes);
    await syncPath(paths.view(memberPath(paths)));
  } else if ((await findDevice(ctx, member)) === null) await requireBlankDevice(ctx, paths, disk);
  else return;
  await onDisk(disk, async () => {
    await using handle = await open(
      disk,
      constants.O_WRONLY | (member.device === null ? 0 : constants.O_EXCL),
    );
    await handle.write(labelOf(member), 0);
    await handle.sync();
  });
}

/**
 * Appends some of the zeros that the file needs to reach `sizeBytes`, and returns how many bytes it still
 * lacks. The first write to a block that is only reserved needs a second flush, for the file system's
 * journal.
 * @throws `no_space`
 */
export async function fillDisk(
  ctx: Ctx,
  paths: HostPaths,
  member: MemberFile,
  sizeBytes: number,
): Promise<number> {
  const { inPlugin, onHost } = imageOf(paths, member);
  const missingBytes = Math.max(0, sizeBytes - (await onDisk(inPlugin, () => stat(inPlugin))).size);
  const bytes = Math.min(missingBytes, FILL_BYTES);
  // Each block is synced, so that the flushes of applications on this disk never wait for much.
  const how = ['bs=8M', 'iflag=count_bytes', 'oflag=append,dsync,nocache', 'conv=nocreat,notrunc'];
  const args = ['if=/dev/zero', `of=${inPlugin}`, `count=${String(bytes)}`, ...how];
  const result = await runCommand(ctx, 'dd', args, { timeoutMs: Infinity });
  if (reportsErrno(result.stderr, 'ENOSPC'))
    throw new AppError('no_space', `the disk of ${onHost} is full: free some space on it`);
  mustSucceed('dd', result);
  return missingBytes - bytes;
}

/**
 * Extends the file to `sizeBytes`, or finds the size that the device has now. Returns the new size.
 * @throws `no_space`; `not_found` if the device is missing
 */
export async function growDisk(
  ctx: Ctx,
  paths: HostPaths,
  member: MemberFile,
  sizeBytes: number | null,
): Promise<number> {
  if (member.device === null) {
    if (sizeBytes === null || sizeBytes <= member.sizeBytes) return member.sizeBytes;
    const image = imageOf(paths, member);
    await allocate(ctx, image, sizeBytes);
    // A canceled growth may have left it larger, and the OSD takes all of it.
    return (await stat(image.inPlugin)).size;
  }
  const device = await findDevice(ctx, member);
  if (device === null) throw new AppError('not_found', 'its device is missing');
  return Math.max(member.sizeBytes, await sizeOfDisk(device));
}

function imageOf(paths: HostPaths, { pool }: MemberFile): Parameters<typeof allocate>[1] {
  const onHost = memberPath(paths, IMAGE_FILE);
  return { pool: pool.name, onHost, inPlugin: paths.view(onHost) };
}

/** Deletes this host's copy, and leaves its device blank. No daemon may run. Idempotent. */
export async function eraseCopy(ctx: Ctx, paths: HostPaths, member: MemberFile | null): Promise<void> {
  const device = member?.device ? await findDevice(ctx, member) : null;
  if (device !== null)
    await eraseDevice(device).catch((err: unknown) => {
      ctx.log.warn({ device, err }, 'cannot erase the device of a replicated pool, which may be broken');
    });
  // The member's file is last, so that a repetition still knows whose data this is.
  for (const name of ['mon', 'osd', IMAGE_FILE, '']) await removeDurably(paths.view(memberPath(paths, name)));
}

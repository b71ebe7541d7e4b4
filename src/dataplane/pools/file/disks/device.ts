/**
 * Formats the device of a pool, finds it again, and erases it.
 *
 * INVARIANTS
 * - A device is written only if it is blank, or if it has the UUID that this host has noted for the pool.
 * - The name of a device is never stored: after a reboot, it may belong to another disk.
 */
import { randomUUID } from 'node:crypto';
import { constants } from 'node:fs';
import { open, realpath, stat } from 'node:fs/promises';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { unlessMissing, writeFileAtomic } from '../../../../lib/files.js';
import { onDisk } from '../../../../lib/on-disk.js';
import { formatSize } from '../../../../lib/size.js';
import { quote } from '../../../../lib/text.js';
import { makeDirectory } from '../../../directories.js';
import { isUnfinishedXfs } from '../../../file-systems/mkfs.js';
import type { HostPaths } from '../../../host-paths.js';
import { findByUuid, findUse, readSignature, sizeOfDisk } from './block-devices.js';
import { commitSource, type PoolSource, readUuid, sourceFile, unfinishedFile } from './sources.js';
import { makeXfs, MIN_POOL_BYTES } from './xfs.js';

/** Nearly all formats have their headers within this distance from the start or the end of a device. */
const END_BYTES = 2 ** 20;

/**
 * Returns the kernel's name for a device, which the user may have named by a link.
 * @throws `invalid_argument` if it is not a block device that can be a pool
 */
export async function resolveDevice(given: string): Promise<string> {
  const device = given.startsWith('/dev/') ? await realpath(given).catch(() => '') : '';
  if (!device.startsWith('/dev/') || !(await stat(device)).isBlockDevice())
    throw new AppError(
      'invalid_argument',
      `${quote(given)} is not a block device of this host: "lsblk -p" lists them`,
    );
  const sizeBytes = await sizeOfDisk(device);
  if (sizeBytes >= MIN_POOL_BYTES) return device;
  throw new AppError(
    'invalid_argument',
    `${device} has ${formatSize(sizeBytes)}, but a pool needs at least ${formatSize(MIN_POOL_BYTES)}: choose another device`,
  );
}

/**
 * Gives a blank device the file system of a new pool, or completes an interrupted attempt.
 * @throws `in_use`; `conflict` if the device holds anything
 */
export async function formatDevice(
  ctx: Ctx,
  paths: HostPaths,
  source: PoolSource,
  device: string,
): Promise<void> {
  await rejectIfUsed(paths, device);
  const note = unfinishedFile(paths, source);
  const noted = await unlessMissing(readUuid(paths, note));
  const signature = await readSignature(ctx, device);
  const ends = await readEnds(device);
  if (signature?.type === 'xfs' && signature.uuid === noted) {
    // A complete file system is not formatted again, because somebody may have used it meanwhile.
    if (isUnfinishedXfs(ends)) await makeXfs(ctx, device, ['-f', '-m', `uuid=${noted}`]);
  } else {
    if (signature !== null || ends.some((byte) => byte !== 0)) throw await notBlank(device, signature?.type);
    const uuid = randomUUID();
    await makeDirectory(paths, paths.poolDevices);
    await writeFileAtomic(paths.view(note), `${uuid}\n`);
    await failPoint('before pool mkfs');
    await makeXfs(ctx, device, ['-m', `uuid=${uuid}`]);
  }
  await failPoint('before pool commit');
  await commitSource(paths, source);
}

async function rejectIfUsed(paths: HostPaths, device: string): Promise<void> {
  const use = await findUse(paths, device);
  if (use !== null)
    throw new AppError('in_use', `${device} ${use}, so it cannot become a pool: choose another device`);
}

/**
 * Checks that a device may be overwritten.
 * @throws like `formatDevice`
 */
export async function requireBlankDevice(ctx: Ctx, paths: HostPaths, device: string): Promise<void> {
  await rejectIfUsed(paths, device);
  const signature = await readSignature(ctx, device);
  if (signature !== null || (await readEnds(device)).some((byte) => byte !== 0))
    throw await notBlank(device, signature?.type);
}

/** Returns the first and then the last bytes of a device. */
function readEnds(device: string): Promise<Buffer> {
  return onDisk(device, async () => {
    await using handle = await open(device, 'r');
    const ends = Buffer.alloc(2 * END_BYTES);
    await handle.read(ends, 0, END_BYTES, 0);
    await handle.read(ends, END_BYTES, END_BYTES, (await sizeOfDisk(device)) - END_BYTES);
    return ends;
  });
}

async function notBlank(device: string, type = 'data of an unknown kind'): Promise<AppError> {
  const lastBytes = String((await sizeOfDisk(device)) - END_BYTES);
  return new AppError(
    'conflict',
    `${device} is not empty: it holds ${type}. Choose another device. If nobody needs that data, erase it first: ` +
      `wipefs -a ${device} && blkdiscard -z -l 1M ${device} && blkdiscard -z -o ${lastBytes} ${device}`,
  );
}

/**
 * Returns the device of a pool.
 * @throws `unavailable` if no device has its file system, or more than one
 */
export async function findDevice(ctx: Ctx, paths: HostPaths, source: PoolSource): Promise<string> {
  const uuid = await readUuid(paths, sourceFile(paths, source));
  const [device, ...others] = await findByUuid(ctx, uuid);
  if (device === undefined)
    throw new AppError(
      'unavailable',
      `no disk of this host has its file system (UUID ${uuid}); connect its disk`,
    );
  if (others.length === 0) return device;
  throw new AppError(
    'unavailable',
    `${[device, ...others].join(' and ')} have its file system (UUID ${uuid}); disconnect the copy`,
  );
}

/** True if this device has the file system of the pool. */
export async function isDeviceOf(
  ctx: Ctx,
  paths: HostPaths,
  source: PoolSource,
  device: string,
): Promise<boolean> {
  const signature = await readSignature(ctx, device).catch(() => null);
  return signature?.uuid === (await readUuid(paths, sourceFile(paths, source)));
}

/**
 * Makes the device of an empty pool blank again, right after its unmount.
 * @throws the error of Node.js if a container still has it mounted
 */
export function eraseDevice(device: string): Promise<void> {
  return onDisk(device, async () => {
    await using handle = await open(device, constants.O_WRONLY | constants.O_EXCL);
    const zeros = Buffer.alloc(END_BYTES);
    await handle.write(zeros, 0, END_BYTES, (await sizeOfDisk(device)) - END_BYTES);
    await handle.write(zeros, 0, END_BYTES, 0);
    await handle.sync();
  });
}

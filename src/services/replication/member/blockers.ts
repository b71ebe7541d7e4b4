/** Checks whether this host can keep a copy of a pool. Changes nothing. */
import { readFile } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { sizeOfDisk } from '../../../dataplane/pools/file/disks/block-devices.js';
import { requireBlankDevice, resolveDevice } from '../../../dataplane/pools/file/disks/device.js';
import { availableBytesIn } from '../../../dataplane/pools/file/growing-images.js';
import { findMemoryProblems, rejectMediumInMemory } from '../../../dataplane/pools/file/disks/memory.js';
import { allocatedBytesOf } from '../../../dataplane/pools/file/usage.js';
import { AppError } from '../../../errors.js';
import { exists } from '../../../lib/files.js';
import { roundSize } from '../../../lib/size.js';
import { hasLabel, IMAGE_FILE } from './disk.js';
import { type MemberFile, memberPath } from './member-file.js';
import type { Medium } from './routes.js';

const GIB = 2 ** 30;
/** Below this, Ceph's own metadata can fill what it keeps free. */
export const MIN_COPY_BYTES = 4 * GIB;
/** With less, a writer and the OSD on its host can wait for each other's memory. */
const MIN_MEMORY_BYTES = GIB;
/** For the monitor, which is on the disk of the state directory. */
export const MIN_FREE_BYTES = GIB;

const shown = (bytes: number) => roundSize(bytes).text;

/**
 * Returns clauses about this host, each with its remedy.
 * @param replaced the copy that will be deleted first
 */
export async function findBlockers(
  ctx: Ctx,
  paths: HostPaths,
  medium: Medium,
  replaced: MemberFile | null,
): Promise<string[]> {
  const memoryBytes =
    Number(/^MemAvailable: +(\d+)/m.exec(await readFile('/proc/meminfo', 'utf8'))?.[1]) * 1024;
  const neededBytes = 'sizeBytes' in medium ? medium.sizeBytes : 0;
  const maxBytes = await maxImageBytes(paths);
  const blockers = await findMemoryProblems(paths, []);
  if (memoryBytes < MIN_MEMORY_BYTES && replaced === null)
    blockers.push(`it has ${shown(memoryBytes)} of free memory, and needs ${shown(MIN_MEMORY_BYTES)}`);
  if (neededBytes > maxBytes)
    blockers.push(
      maxBytes >= MIN_COPY_BYTES
        ? `the disk of ${paths.state} has room for ${shown(maxBytes)}: choose a smaller size, or a device`
        : `the disk of ${paths.state} needs ${shown(neededBytes - maxBytes)} more of free space`,
    );
  if ('device' in medium)
    await checkDevice(ctx, paths, medium.device, replaced).catch((reason: unknown) => {
      blockers.push(AppError.from(reason).message);
    });
  return blockers;
}

/** Returns the largest size of the file. Negative if not even the monitor has room. */
export async function maxImageBytes(paths: HostPaths): Promise<number> {
  const image = paths.view(memberPath(paths, IMAGE_FILE));
  const takenBytes = (await exists(image)) ? await allocatedBytesOf(image) : 0;
  return takenBytes + (await availableBytesIn(paths.view(paths.state))) - MIN_FREE_BYTES;
}

async function checkDevice(
  ctx: Ctx,
  paths: HostPaths,
  given: string,
  replaced: MemberFile | null,
): Promise<void> {
  const device = await resolveDevice(given);
  const sizeBytes = await sizeOfDisk(device);
  if (sizeBytes < MIN_COPY_BYTES)
    throw new AppError(
      'invalid_argument',
      `${device} has ${shown(sizeBytes)}, and needs ${shown(MIN_COPY_BYTES)}`,
    );
  await rejectMediumInMemory(paths, 'copy', { device });
  if (replaced === null || !(await hasLabel(device, replaced))) await requireBlankDevice(ctx, paths, device);
}

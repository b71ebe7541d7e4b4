/**
 * Finds loop devices that other programs have made from a volume's backing file, for example because somebody
 * has mounted disk.img to look into it. Such a device holds no lock, and together with a container it
 * destroys the file system.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import type { HostPaths } from '../../host-paths.js';
import type { Mounter } from '../../mounts/mounter.js';
import type { ReplicaKey } from '../pool.js';
import { identifyBacking, readBackingSize } from './identity.js';
import { backingFile } from './layout.js';

interface LoopFile {
  /** The path, as seen by the program that created the device. */
  readonly file: string;
  readonly bytes: number;
  /** The identity of its file, read on first use. Resolves to undefined if the kernel does not report it. */
  identity?: Promise<string | undefined>;
}

const BLOCK_DEVICES = '/sys/block';
/** Part of the path of an initiator's file (Initiator.pm). */
const EXPORT = '/lun-';
/** How long the list of devices is cached, so that a check of many volumes reads it only once. */
const VALID_MS = 1000;
let known: { readonly atMs: number; readonly files: ReadonlyMap<string, LoopFile> } = {
  atMs: -Infinity,
  files: new Map(),
};

/** Size of the devices of `createGuards` (mounter.c). */
export const GUARD_BYTES = 4096;

/**
 * Prevents users from mounting a backing file that a target serves. mount(8) refuses a file if another loop
 * device covers a part of it. With direct access, the volume's own device does that. While a target serves
 * the file, a guard does: a read-only loop device on the first block. It disappears when this process ends.
 * Returns a function that sets the guard of a volume. Its argument `find` returns the volume's file, or null
 * if the volume needs no guard.
 */
export function createGuards(mounter: Pick<Mounter, 'guard'>) {
  const guards = new Map<string, { readonly identity: string; readonly handle: FileHandle }>();
  const locks = new KeyedMutex();
  type Find = () => Promise<{ readonly file: string; readonly identity: string } | null>;
  return (ctx: Ctx, volume: string, find: Find): Promise<void> =>
    locks.run(volume, ctx.signal, async () => {
      const [wanted, present] = [await find(), guards.get(volume)];
      if (wanted?.identity === present?.identity) return;
      guards.delete(volume);
      await present?.handle.close();
      if (wanted) guards.set(volume, { ...wanted, ...(await mounter.guard(ctx, wanted.file)) });
    });
}

/**
 * Checks that no other program has made a device from the backing file. `isFresh`: lists the devices again.
 * @throws `conflict` with the commands that remove the device
 */
export async function rejectOtherDevice(
  { paths, mounter }: { readonly paths: HostPaths; readonly mounter: Pick<Mounter, 'fileOf'> },
  replica: ReplicaKey,
  isFresh = false,
): Promise<void> {
  const { volumeId } = replica;
  const identity = await identifyBacking(paths, replica);
  const bytes = await readBackingSize(paths, replica);
  const device = identity && (await findOtherDevice(mounter, { volumeId, identity, bytes }, isFresh));
  if (device) throw usedByDevice(backingFile(paths, replica), device);
}

function usedByDevice(file: string, device: string): AppError {
  const text =
    `somebody has mounted the volume's backing file ${file} as ${device}. Together with a container, that destroys its file system: run "umount ${device}". ` +
    `If ${device} still exists then, run "losetup -d ${device}"`;
  return new AppError('conflict', text);
}

/**
 * Finds a loop device of another program on the backing file. `identity`: of the backing file
 * (pools/file/identity.ts). `isFresh`: lists the devices again. Returns the path of the device; null: there
 * is none.
 */
export async function findOtherDevice(
  mounter: Pick<Mounter, 'fileOf'>,
  {
    volumeId,
    identity,
    bytes,
  }: { readonly volumeId: string; readonly identity: string; readonly bytes: number | null },
  isFresh = false,
): Promise<string | null> {
  if (isFresh || performance.now() - known.atMs > VALID_MS)
    known = { atMs: performance.now(), files: listFiles() };
  for (const [device, loop] of known.files) {
    // Only the file's device and inode numbers are proof, but reading them starts a process, which hangs if
    // the file's disk does. So this first selects candidates. The size counts too, because a link, a bind
    // mount or a container can give the file any path.
    const mayBeIt =
      loop.file.includes(`/${volumeId}/`) || (loop.bytes === bytes && !loop.file.includes(EXPORT));
    if (!mayBeIt) continue;
    loop.identity ??= mounter.fileOf(device).then(
      (found) => found.identity,
      () => undefined,
    );
    if ((await loop.identity) === identity) return device;
  }
  return null;
}

/** By device. Leaves out read-only devices, which do no harm. */
function listFiles(): ReadonlyMap<string, LoopFile> {
  const devices = readdirSync(BLOCK_DEVICES).filter((name) => name.startsWith('loop'));
  return new Map(
    devices.flatMap((name): [string, LoopFile][] => {
      // Only devices of the plugin have a size limit (mounter.c).
      const isOther = read(name, 'loop/sizelimit') === '0' && read(name, 'ro') === '0';
      if (!isOther) return [];
      return [
        [`/dev/${name}`, { file: read(name, 'loop/backing_file'), bytes: Number(read(name, 'size')) * 512 }],
      ];
    }),
  );
}

/** Empty if the device has no file, or does not exist any more. */
function read(name: string, attribute: string): string {
  const file = path.join(BLOCK_DEVICES, name, attribute);
  try {
    // The kernel keeps all devices that were ever used, and an error for each of them is slow.
    return existsSync(file) ? readFileSync(file, 'utf8').trim() : '';
  } catch {
    return '';
  }
}

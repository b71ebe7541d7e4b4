/** Tells what the block devices of this host hold, and who uses them. Changes nothing. */
import { lstat, readdir, readFile, readlink } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { forEachConcurrently } from '../../../../lib/concurrently.js';
import { isDeviceInUse } from '../../../access/access.js';
import { runCommand } from '../../../command.js';
import type { HostPaths } from '../../../host-paths.js';
import { readMounts } from '../../../../lib/mount-info.js';

const DEVICES = '/sys/class/block';
/** Exit code of `blkid -p` if it finds nothing. */
const BLKID_NOTHING = 2;
/** Long enough for a hard disk that sleeps. */
const PROBE_MS = 20_000;
const AT_ONCE = 8;
/** Drives for removable media, which are slow to answer, and memory. */
const NO_DISK = /^(sr|fd|zram|ram)\d/;
/**
 * Matches the files of the plugin's own loop devices, which are never probed. The users of a volume control
 * its content, and a device whose host is gone does not answer.
 */
const OWN_FILE = /\/run\/lun-|\/v[a-z0-9]{9}\/[^/]+\.img|\/pool-images\//;

/** What blkid finds on a device. */
export interface Signature {
  /** A file system, a member of a RAID, swap and so on; or a partition table. */
  readonly type: string;
  readonly uuid: string;
}

function attribute(device: string, name: string): Promise<string> {
  const file = path.join(DEVICES, path.basename(device), name);
  return readFile(file, 'utf8').then(
    (text) => text.trim(),
    () => '',
  );
}

function entries(device: string, name = ''): Promise<string[]> {
  return readdir(path.join(DEVICES, path.basename(device), name)).catch(() => []);
}

/** Returns the size of a disk or partition; 0 if the kernel does not know it. */
export async function sizeOfDisk(device: string): Promise<number> {
  return Number(await attribute(device, 'size')) * 512;
}

/** Returns the file of a loop device; empty for any other device. */
export function fileOfLoop(device: string): Promise<string> {
  return attribute(device, 'loop/backing_file');
}

/**
 * Returns what a device holds, or null if blkid knows nothing on it.
 * @throws `conflict` if blkid cannot tell
 */
export async function readSignature(ctx: Ctx, device: string): Promise<Signature | null> {
  const args = ['-p', '-o', 'export', device];
  const { code, stdout, stderr } = await runCommand(ctx, 'blkid', args, { timeoutMs: PROBE_MS });
  if (code !== 0 && code !== BLKID_NOTHING)
    throw new AppError('conflict', `cannot tell what ${device} holds: ${stderr.trim() || 'blkid failed'}`);
  const valueOf = (key: string) => new RegExp(`^${key}=(.*)$`, 'm').exec(stdout)?.[1];
  const table = valueOf('PTTYPE');
  // For an empty partition, blkid prints only its entry in the table of its disk.
  const type = valueOf('TYPE') ?? (table === undefined ? undefined : `partition table ${table}`);
  return type === undefined ? null : { type, uuid: valueOf('UUID') ?? '' };
}

/** Lists the devices that can have the file system of a pool. Reads none of them. */
export async function listDisks(): Promise<string[]> {
  const isCandidate = async (name: string) =>
    !NO_DISK.test(name) &&
    (await sizeOfDisk(name)) > 0 &&
    // A path of a multipath device or a member of a RAID shows the file system of the device above it.
    (await entries(name, 'holders')).length === 0 &&
    !OWN_FILE.test(await fileOfLoop(name));
  const names = await readdir(DEVICES);
  const fits = await Promise.all(names.map(isCandidate));
  return names.filter((_name, index) => fits[index]).map((name) => `/dev/${name}`);
}

/** Returns the devices whose XFS has this UUID. Skips those that cannot be read. */
export async function findByUuid(ctx: Ctx, uuid: string): Promise<string[]> {
  const found: string[] = [];
  await forEachConcurrently(await listDisks(), AT_ONCE, async (device) => {
    const signature = await readSignature(ctx, device).catch(() => null);
    if (signature?.type === 'xfs' && signature.uuid === uuid) found.push(device);
  });
  return found.sort();
}

/**
 * Returns why nobody may overwrite this device, whatever it holds: for example "is mounted". Null if nothing
 * uses it.
 */
export async function findUse(paths: HostPaths, device: string): Promise<string | null> {
  const name = path.basename(device);
  if (OWN_FILE.test(await fileOfLoop(device))) return 'is a device of a volume or a pool';
  if ((await attribute(device, 'ro')) === '1') return 'is read-only';
  const partitions = (await entries(device)).filter((entry) => entry.startsWith(name));
  if (partitions.length > 0) return `has partitions (${partitions.join(', ')})`;
  const holders = [...(await entries(device, 'holders')), ...(await findLoopsOn(device))];
  if (holders.length > 0) return `is in use by ${holders.join(', ')}`;
  if (await isDeviceInUse(device)) {
    const isMounted = (await readMounts()).some(({ source }) => source === device);
    return isMounted ? 'is mounted' : 'is in use: it is mounted, or a part of a swap area or a RAID';
  }
  const writer = await findWriter(paths, device);
  return writer === null ? null : `is in use by process ${writer}`;
}

async function findLoopsOn(device: string): Promise<string[]> {
  const loops = (await readdir(DEVICES)).filter((name) => name.startsWith('loop'));
  const files = await Promise.all(loops.map(fileOfLoop));
  return loops.filter((_name, index) => files[index] === device);
}

/**
 * Finds a process that has the device open for writing but not exclusively, as a virtual machine does.
 * Readers do not count: udev opens each device that changes.
 */
async function findWriter(paths: HostPaths, device: string): Promise<string | null> {
  const processes = (await readdir(paths.view('/proc'))).filter((name) => /^\d+$/.test(name));
  for (const process of processes) {
    const directory = paths.view(`/proc/${process}/fd`);
    const links = (await readdir(directory).catch(() => [])).map((name) => path.join(directory, name));
    const writes = await Promise.all(links.map((link) => writesTo(link, device).catch(() => false)));
    if (writes.includes(true)) return process;
  }
  return null;
}

/** The permissions of the link show how the file was opened. */
async function writesTo(link: string, device: string): Promise<boolean> {
  return (await readlink(link)) === device && ((await lstat(link)).mode & 0o200) !== 0;
}

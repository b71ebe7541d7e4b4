/** Checks the space and the speed of the disk that holds the plugin's state. */
import { mkdtemp, open, rm, statfs } from 'node:fs/promises';
import path from 'node:path';
import { exists } from '../../lib/files.js';
import { size } from '../output/table.js';
import { type Check, fail, ok, skip, warn } from '../../dataplane/host-checks/check.js';

const STATE = '/var/lib/openebs';
/** etcd allocates log files of this size, and exits if there is no space for the next one. */
const MIN_FREE_BYTES = 64 * 2 ** 20;
const LOW_FREE_BYTES = 2 ** 30;
/**
 * The types that statfs(2) reports for tmpfs and ramfs. The plugin also looks below overlays and devices
 * (`checkPools`).
 */
const MEMORY_TYPES = [0x01021994, 0x858458f6];

/**
 * Checks the free space in the state directory, or in its parent before the first start.
 * @param dataDirectory the setting DATA_DIR
 */
export async function checkStateDirectory(dataDirectory: string): Promise<Check> {
  const wanted = dataDirectory || STATE;
  const directory = await existingDirectory(wanted);
  try {
    const { bavail, bsize, type } = await statfs(directory);
    return judgeSpace({
      directory: wanted,
      exists: directory === wanted,
      freeBytes: bavail * bsize,
      isMemory: MEMORY_TYPES.includes(type),
    });
  } catch (reason) {
    const found = `cannot read ${directory}: ${(reason as Error).message}`;
    return fail(
      'host-disk-failed',
      'state',
      found,
      'the plugin cannot store volumes and records',
      `make ${directory} accessible`,
    );
  }
}

async function existingDirectory(wanted: string): Promise<string> {
  return (await exists(wanted)) ? wanted : path.dirname(wanted);
}

/** The file system of the state directory. */
export interface SpaceFacts {
  readonly directory?: string;
  readonly exists: boolean;
  readonly freeBytes: number;
  readonly isMemory: boolean;
}

/** Judges whether etcd and volumes have enough lasting space. */
export function judgeSpace({ directory = STATE, exists, freeBytes, isMemory }: SpaceFacts): Check {
  const where = exists ? directory : `${directory} (the plugin creates this directory when it first starts)`;
  const found = `${size(freeBytes)} free at ${where}`;
  const moveTo = (disk: string) =>
    exists
      ? `move the content of ${directory} to ${disk}, as in "docker openebs explain move-the-data-directory"`
      : `install the plugin with a directory on ${disk}: DATA_DIR=/mnt/DISK/openebs`;
  if (isMemory)
    return fail(
      'pool-unusable',
      'state',
      found,
      'this directory is in memory: a reboot deletes all volumes',
      moveTo('a disk'),
    );
  const todo = `free some space there, or ${moveTo('a larger disk')}`;
  if (freeBytes < MIN_FREE_BYTES) {
    const means = 'etcd stops when less than 64 MiB are free, and writes to volumes fail';
    return fail('system-disk-full', 'state', found, means, todo);
  }
  if (freeBytes >= LOW_FREE_BYTES) return ok('state', found);
  const means = 'volumes take disk space when containers write to them, so writes can fail soon';
  return warn('system-disk-full', 'state', found, means, todo);
}

const WRITES = 128;
/** About as much as etcd writes for a record. */
const WRITE_BYTES = 2300;
const MAX_MS = 5000;

/** Measures the disk by writing as etcd writes its log: small blocks, and a flush to the disk after each. */
export async function checkDisk(dataDirectory: string): Promise<Check> {
  const base = await existingDirectory(dataDirectory || STATE);
  try {
    return judgeLatency(await measure(base), base);
  } catch (reason) {
    if ((reason as NodeJS.ErrnoException).code === 'EACCES') return skip('disk', `write to ${base}`);
    const found = `cannot write to ${base}: ${(reason as Error).message}`;
    return fail('host-disk-failed', 'disk', found, 'no volume can be created', 'check this disk');
  }
}

async function measure(base: string): Promise<number[]> {
  const folder = await mkdtemp(path.join(base, '.doctor-'));
  const taken: number[] = [];
  try {
    const file = await open(path.join(folder, 'log'), 'w');
    const began = performance.now();
    const block = Buffer.alloc(WRITE_BYTES, 'x');
    while (taken.length < WRITES && performance.now() - began < MAX_MS) {
      const before = performance.now();
      await file.write(block);
      await file.datasync();
      taken.push(performance.now() - before);
    }
    await file.close();
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
  return taken;
}

/** The etcd documentation recommends a disk on which 99 % of the flushes take less than this. */
const GOOD_P99_MS = 10;

/** Judges whether the measured writes in the directory `base` are fast enough for etcd. */
export function judgeLatency(takenMs: readonly number[], base: string): Check {
  const ascending = [...takenMs].sort((a, b) => a - b);
  const at = (share: number) =>
    ascending[Math.min(ascending.length - 1, Math.floor(share * ascending.length))] ?? 0;
  const p99 = at(0.99);
  const found = `a write with a flush to the disk at ${base} takes ${at(0.5).toFixed(1)} ms; the slowest 1 % of these writes take ${p99.toFixed(1)} ms or more`;
  if (p99 < GOOD_P99_MS) return ok('disk', found);
  const means =
    'creating and mounting volumes can be slow: etcd needs 99 % of these writes to finish within 10 ms';
  const todo = `stop other load on this disk and try again, or stop Docker, move the content of ${STATE} to a faster disk, mount that disk there, and start Docker`;
  return warn('disk-slow', 'disk', found, means, todo);
}

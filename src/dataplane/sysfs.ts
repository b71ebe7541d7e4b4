import { readFileSync, type StatsFs } from 'node:fs';
import { readFile, readlink, writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../context.js';
import { mustRun } from './command.js';

/** The major and the minor number in the `dev` of stat(2). */
export function deviceNumbers(device: bigint): [major: bigint, minor: bigint] {
  return [(device >> 8n) & 0xfffn, (device & 0xffn) | ((device >> 12n) & 0xffffff00n)];
}

/**
 * Reads an attribute of a block device, such as `loop/sizelimit`. The kernel answers from memory, so this
 * does not use the thread pool: that would cost five iterations of the event loop, and a mount reads dozens
 * of attributes.
 * @throws the error of the system, ENOENT for a loop device without a file
 */
export function readAttribute(device: string, name: string): string {
  return readFileSync(`/sys/block/${path.basename(device)}/${name}`, 'utf8').trim();
}

/**
 * How many blocks root can still fill in an ext4. It keeps some free blocks even from root. Their number
 * depends on the version of Linux, and can be changed, so only the kernel knows it. If the kernel does not
 * report it, this returns the blocks that other users can fill.
 * @param device the `dev` of stat(2)
 */
export async function ext4BlocksForRoot(device: bigint, { bavail, bfree }: StatsFs): Promise<number> {
  try {
    const name = path.basename(await readlink(`/sys/dev/block/${deviceNumbers(device).join(':')}`));
    const kept = Number(await readFile(`/sys/fs/ext4/${name}/reserved_clusters`, 'utf8'));
    return Math.max(bavail, bfree - kept);
  } catch {
    return bavail;
  }
}

/** Changes a setting of the kernel in /sys, which the engine mounts read-only for each plugin. */
export async function writeSetting(ctx: Ctx, file: string, value: string): Promise<void> {
  const write = () => writeFile(file, value, { flag: 'r+' });
  await write().catch(async (reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code !== 'EROFS') throw reason;
    await mustRun(ctx, 'mount', ['-o', 'remount,rw', '/sys']);
    await write();
  });
}

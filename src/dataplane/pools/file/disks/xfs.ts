/** Makes and extends the file system of a pool. */
import { stat } from 'node:fs/promises';
import type { Ctx } from '../../../../context.js';
import { sizeOfDevice } from '../../../access/access.js';
import { mustRun, mustSucceed, runCommand } from '../../../command.js';

/** XFS needs 300 MiB, and a pool keeps a reserve of 128 MiB. */
export const MIN_POOL_BYTES = 512 * 2 ** 20;

const SECOND_GROUP_BYTES = 128 * 2 ** 20;

/** A hard disk needs some time for the log of a large file system. */
const MKFS_MS = 10 * 60_000;

/**
 * Makes an XFS that shares blocks, and that Linux 5.10 can mount (see `mkfsArguments`). It discards nothing,
 * because an image would lose its space.
 */
export async function makeXfs(ctx: Ctx, target: string, options: readonly string[]): Promise<void> {
  const always = ['-q', '-K', '-L', 'openebs', '-m', 'reflink=1,rmapbt=0', '-i', 'nrext64=0'];
  const result = await runCommand(ctx, 'mkfs.xfs', [...always, ...options, target], { timeoutMs: MKFS_MS });
  mustSucceed('mkfs.xfs', result);
}

/**
 * Returns the options for an XFS that will grow a lot. It grows by groups of the size that its first one has,
 * and thousands of groups make it slow. So the first one gets all but the small second one that mkfs demands.
 */
export function layoutForGrowth(sizeBytes: number): string[] {
  return ['-d', `agsize=${String(sizeBytes - SECOND_GROUP_BYTES)}`, '-l', 'agnum=0'];
}

/** Extends the XFS that is mounted at this directory of the plugin to the size of its device. Idempotent. */
export async function growXfs(ctx: Ctx, directory: string, device: string): Promise<void> {
  const { rdev } = await stat(device, { bigint: true });
  await mustRun(ctx, 'openebs-mounter', [
    'grow',
    directory,
    String(rdev),
    String(await sizeOfDevice(device)),
  ]);
}

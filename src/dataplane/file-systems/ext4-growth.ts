/**
 * Grows an ext4 that is not mounted, with resize2fs.
 *
 * An interrupted resize2fs leaves damage that `e2fsck -p` refuses to repair, although no file is affected. So the file system is
 * checked first, and carries a mark while resize2fs runs. With the mark, all damage comes from resize2fs, and `e2fsck -y` may repair
 * it without asking. The mark is in the superblock, so it also works on another host and with older records.
 */
import type { Ctx } from '../../context.js';
import { failPoint } from '../../lib/fail-points.js';
import { type CommandResult, mustSucceed, runCommand } from '../command.js';

/** Takes the place of the directory at which the file system was last mounted. */
const MARK = 'openebs is growing this file system';
/** Exit codes of e2fsck: 0 clean, 1 repaired. */
export const FSCK_REPAIRED = 1;

/** Offsets in the first bytes of the device (fs/ext4/ext4.h, struct ext4_super_block). */
const SUPERBLOCK = 1024;
const BLOCKS_LOW = SUPERBLOCK + 0x04;
const LOG_BLOCK_SIZE = SUPERBLOCK + 0x18;
const MOUNTS_SINCE_CHECK = SUPERBLOCK + 0x34;
const LAST_MOUNTED = SUPERBLOCK + 0x88;
const BLOCKS_HIGH = SUPERBLOCK + 0x150;

/** Returns the size of the ext4 whose device begins with these bytes. */
export function ext4Bytes(head: Buffer): number {
  const blocks = head.readUInt32LE(BLOCKS_HIGH) * 2 ** 32 + head.readUInt32LE(BLOCKS_LOW);
  return blocks * (1024 << head.readUInt32LE(LOG_BLOCK_SIZE));
}

/** True if `growExt4` has not ended on this device. Then only `repairExt4` may follow. */
export function isGrowthInterrupted(head: Buffer): boolean {
  return head.toString('latin1', LAST_MOUNTED, LAST_MOUNTED + MARK.length) === MARK;
}

/** Repairs what an interrupted growth has left. Returns the result of e2fsck. */
export async function repairExt4(ctx: Ctx, device: string): Promise<CommandResult> {
  const result = await run(ctx, 'e2fsck', '-f', '-y', device);
  if (result.code <= FSCK_REPAIRED) await setMark(ctx, device, '');
  return result;
}

/**
 * Extends the file system to the size of its device, which must be larger. Returns the result of resize2fs.
 * @param head the first bytes of the device
 * @throws `internal` if the file system is damaged
 */
export async function growExt4(ctx: Ctx, device: string, head: Buffer): Promise<CommandResult> {
  // An earlier attempt may have spent all the time of a mount on this check.
  if (head.readUInt16LE(MOUNTS_SINCE_CHECK) > 0) {
    const checked = await run(ctx, 'e2fsck', '-f', '-p', device);
    if (checked.code > FSCK_REPAIRED) mustSucceed('e2fsck', checked);
  }
  await setMark(ctx, device, MARK);
  await failPoint('before resize2fs');
  // Without -f, it compares the times of the last check and the last mount, which the clocks of two hosts may have written.
  const result = await run(ctx, 'resize2fs', '-f', device);
  await failPoint('after resize2fs');
  if (result.code === 0) await setMark(ctx, device, '');
  return result;
}

async function setMark(ctx: Ctx, device: string, mark: string): Promise<void> {
  mustSucceed('tune2fs', await run(ctx, 'tune2fs', '-M', mark, device));
}

function run(ctx: Ctx, program: string, ...args: string[]): Promise<CommandResult> {
  return runCommand(ctx, program, args, { timeoutMs: Infinity });
}

/**
 * Checks and grows an ext4 that is not mounted, with e2fsck and resize2fs.
 *
 * An interrupted resize2fs leaves damage that `e2fsck -p` refuses to repair, although no file is affected. So
 * the file system is checked first, and carries a mark while resize2fs runs. With the mark, all damage comes
 * from resize2fs, and `e2fsck -y` may repair it without asking. The mark is in the superblock, so it also
 * works on another host and with older records.
 *
 * That holds only while resize2fs moves nothing, so a growth that needs more than the reserved descriptor
 * blocks is refused.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { formatSize } from '../../lib/size.js';
import { isDeviceInUse } from '../access/access.js';
import { type CommandResult, mustSucceed, runCommand, LongCommands, longCommand } from '../command.js';
import { type Mounter, readDeviceHead } from '../mounts/mounter.js';

/** Stored in the superblock's field for the last mountpoint. */
const MARK = 'openebs is growing this file system';
/** Exit codes of e2fsck: 0 clean, 1 repaired. */
const FSCK_REPAIRED = 1;

/** Offsets in the first bytes of the device (fs/ext4/ext4.h, struct ext4_super_block). */
const SUPERBLOCK = 1024;
const BLOCKS_LOW = SUPERBLOCK + 0x04;
const FIRST_DATA_BLOCK = SUPERBLOCK + 0x14;
const LOG_BLOCK_SIZE = SUPERBLOCK + 0x18;
const BLOCKS_PER_GROUP = SUPERBLOCK + 0x20;
const MOUNTS_SINCE_CHECK = SUPERBLOCK + 0x34;
const MAGIC = SUPERBLOCK + 0x38;
const STATE = SUPERBLOCK + 0x3a;
const INCOMPATIBLE_FEATURES = SUPERBLOCK + 0x60;
const LAST_MOUNTED = SUPERBLOCK + 0x88;
const RESERVED_DESCRIPTOR_BLOCKS = SUPERBLOCK + 0xce;
const DESCRIPTOR_SIZE = SUPERBLOCK + 0xfe;
const BLOCKS_HIGH = SUPERBLOCK + 0x150;

const STATE_CLEAN = 1;
const FEATURE_RECOVER = 0x04;
const FEATURE_META_BG = 0x10;
const FEATURE_64BIT = 0x80;
/** Size of a group descriptor without the feature 64bit. */
const SMALL_DESCRIPTOR_BYTES = 32;

/** resize2fs has failed, and the file system carries the mark. */
export class FailedGrowthError extends AppError {
  constructor(cause: unknown) {
    super('internal', `${AppError.from(cause).message}. The next mount repairs the file system`, { cause });
  }
}

/** Runs before the repair of an interrupted growth, and prevents it by throwing. */
export type BeforeRepair = () => Promise<void>;

/** What the caller adds to the growth of an ext4 that is not mounted. */
export interface GrowthHooks {
  readonly beforeRepair?: BeforeRepair;
  /** Called if the growth is refused or fails, even after the caller's timeout. Must not reject. */
  readonly onFailure?: (reason: unknown) => Promise<void>;
}

/** The tools that only ext4 has. */
export interface Ext4Tools {
  /**
   * Runs e2fsck, unless the file system was unmounted cleanly. It replays the journal and makes all safe
   * repairs. That takes milliseconds for a clean file system, but possibly hours for a large damaged one,
   * which is longer than a mount may take.
   * @throws `unavailable` if e2fsck cannot repair the file system automatically, or needs more time than the
   * caller has
   */
  readonly check: (ctx: Ctx, device: string, beforeRepair?: BeforeRepair) => Promise<void>;
  /**
   * Returns true while an ext4 is checked or extended. Between two programs of that work, the kernel reports
   * the device as unused.
   */
  readonly isBusy: (device: string) => boolean;
  /** Returns the size of the ext4 on the device in bytes, also while it is mounted. */
  readonly sizeOfExt4: (ctx: Ctx, device: string) => Promise<number>;
  /**
   * Extends an ext4 to `sizeBytes`, which its device must have. The work continues after the caller's
   * timeout.
   * @throws `in_use` if a container has it mounted; what `check` and `growExt4` throw
   */
  readonly growUnmountedExt4: (
    ctx: Ctx,
    device: string,
    sizeBytes: number,
    hooks?: GrowthHooks,
  ) => Promise<void>;
}

export function createExt4Tools(mounter: Pick<Mounter, 'readHead'>): Ext4Tools {
  const checks = new LongCommands('is being checked and repaired (e2fsck)');
  const growths = new LongCommands('is being checked and extended (e2fsck, resize2fs)');
  /** Returns the result of e2fsck, or null if the file system needs no check. */
  async function runCheck(
    ctx: Ctx,
    device: string,
    beforeRepair?: BeforeRepair,
  ): Promise<CommandResult | null> {
    const preen = longCommand('e2fsck', ['-p', device]);
    // A device that is still mounted, for example by a running container, needs no check: both mounts share
    // the file system. This comes before `readDeviceHead`, which reads from the device: its host may be
    // unavailable.
    if (!checks.isRunning(device) && (await isDeviceInUse(device)) && !checks.isRunning(device)) return null;
    if (checks.isRunning(device)) return checks.run(ctx, device, preen);
    const head = await readDeviceHead(ctx, mounter, device);
    if (!isGrowthInterrupted(head)) return isClean(head) ? null : checks.run(ctx, device, preen);
    await beforeRepair?.();
    return checks.run(ctx, device, (long) => repairExt4(long, device));
  }
  async function check(ctx: Ctx, device: string, beforeRepair?: BeforeRepair): Promise<void> {
    await growths.wait(ctx, device);
    const result = await runCheck(ctx, device, beforeRepair);
    if (result !== null && result.code > FSCK_REPAIRED) throw damagedError(device, result);
  }
  return {
    check,
    isBusy: (device: string) => checks.isRunning(device) || growths.isRunning(device),
    sizeOfExt4: async (ctx: Ctx, device: string) => ext4Bytes(await readDeviceHead(ctx, mounter, device)),
    async growUnmountedExt4(
      ctx: Ctx,
      device: string,
      sizeBytes: number,
      hooks: GrowthHooks = {},
    ): Promise<void> {
      await check(ctx, device, hooks.beforeRepair);
      if (await isDeviceInUse(device)) throw new AppError('in_use', `${device} is still mounted`);
      const head = await readDeviceHead(ctx, mounter, device);
      if (ext4Bytes(head) >= sizeBytes) return;
      await growths.run(ctx, device, (long) =>
        growExt4(long, device, head, sizeBytes).catch(async (reason: unknown) => {
          await hooks.onFailure?.(reason);
          throw reason;
        }),
      );
    },
  };
}

function damagedError(device: string, { code, stdout }: CommandResult): AppError {
  return new AppError(
    'unavailable',
    `the file system on ${device} is damaged beyond automatic repair (e2fsck exit ${String(code)}): ` +
      `${stdout.trim().split('\n').at(-1) ?? ''}; on the host that stores the volume, copy its file disk.img with "cp --reflink=never --sparse=always", and repair the copy by hand with e2fsck`,
  );
}

/** True if the device that begins with these bytes has an ext4. */
export function isExt4(head: Buffer): boolean {
  return head.readUInt16LE(MAGIC) === 0xef53;
}

/** True if the ext4 that begins with these bytes was unmounted cleanly, so it needs no e2fsck. */
function isClean(head: Buffer): boolean {
  const needsRecovery = (head.readUInt32LE(INCOMPATIBLE_FEATURES) & FEATURE_RECOVER) !== 0;
  return isExt4(head) && head.readUInt16LE(STATE) === STATE_CLEAN && !needsRecovery;
}

/** Returns the size of the ext4 whose device begins with these bytes. */
function ext4Bytes(head: Buffer): number {
  const blocks = head.readUInt32LE(BLOCKS_HIGH) * 2 ** 32 + head.readUInt32LE(BLOCKS_LOW);
  return blocks * (1024 << head.readUInt32LE(LOG_BLOCK_SIZE));
}

/**
 * Returns the size up to which the group descriptors fit into their blocks. Beyond it, resize2fs moves inode
 * tables and files.
 */
function largestSafeBytes(head: Buffer): number {
  const features = head.readUInt32LE(INCOMPATIBLE_FEATURES);
  // With meta_bg, new groups hold their own descriptors.
  if ((features & FEATURE_META_BG) !== 0) return Infinity;
  const blockBytes = 1024 << head.readUInt32LE(LOG_BLOCK_SIZE);
  const descriptorBytes =
    (features & FEATURE_64BIT) === 0 ? SMALL_DESCRIPTOR_BYTES : head.readUInt16LE(DESCRIPTOR_SIZE);
  const groupBytes = head.readUInt32LE(BLOCKS_PER_GROUP) * blockBytes;
  const bytesPerDescriptorBlock = (blockBytes / descriptorBytes) * groupBytes;
  const start = head.readUInt32LE(FIRST_DATA_BLOCK) * blockBytes;
  const usedBlocks = Math.ceil((ext4Bytes(head) - start) / bytesPerDescriptorBlock);
  return start + (usedBlocks + head.readUInt16LE(RESERVED_DESCRIPTOR_BLOCKS)) * bytesPerDescriptorBlock;
}

/**
 * Checks that resize2fs can extend the ext4 that begins with these bytes without moving anything.
 * @throws `invalid_argument`
 */
export function rejectUnsafeSize(head: Buffer, sizeBytes: number): void {
  const largest = largestSafeBytes(head);
  if (sizeBytes <= largest) return;
  throw new AppError(
    'invalid_argument',
    `this ext4 can grow only to ${formatSize(largest)} on a host without CAP_SYS_RESOURCE, because a power failure during a ` +
      `larger growth could destroy files. Create a volume of ${formatSize(sizeBytes)}, and copy the data into it`,
  );
}

/** True if `growExt4` has not ended on this device. Then only `repairExt4` may follow. */
function isGrowthInterrupted(head: Buffer): boolean {
  return head.toString('latin1', LAST_MOUNTED, LAST_MOUNTED + MARK.length) === MARK;
}

/** Repairs what an interrupted growth has left. Returns the result of e2fsck. */
async function repairExt4(ctx: Ctx, device: string): Promise<CommandResult> {
  const result = await run(ctx, 'e2fsck', '-f', '-y', device);
  if (result.code <= FSCK_REPAIRED) await setMark(ctx, device, '');
  return result;
}

/**
 * Extends the file system to `sizeBytes`, which its device must have. Returns the result of resize2fs.
 * @param head the first bytes of the device
 * @throws `invalid_argument` if that size is not safe; `internal` if the file system is damaged;
 * `FailedGrowthError`
 */
async function growExt4(ctx: Ctx, device: string, head: Buffer, sizeBytes: number): Promise<CommandResult> {
  rejectUnsafeSize(head, sizeBytes);
  // An earlier attempt may have spent all the time of a mount on this check.
  if (head.readUInt16LE(MOUNTS_SINCE_CHECK) > 0) {
    const checked = await run(ctx, 'e2fsck', '-f', '-p', device);
    if (checked.code > FSCK_REPAIRED) mustSucceed('e2fsck', checked);
  }
  await setMark(ctx, device, MARK);
  await failPoint('before resize2fs');
  // Without -f, it compares the times of the last check and the last mount, which the clocks of two hosts may
  // have written. The size is explicit, because the device may be larger than the size that was checked.
  const result = await run(ctx, 'resize2fs', '-f', device, `${String(sizeBytes / 1024)}K`);
  await failPoint('after resize2fs');
  try {
    mustSucceed('resize2fs', result);
  } catch (reason) {
    throw new FailedGrowthError(reason);
  }
  await setMark(ctx, device, '');
  return result;
}

async function setMark(ctx: Ctx, device: string, mark: string): Promise<void> {
  mustSucceed('tune2fs', await run(ctx, 'tune2fs', '-M', mark, device));
}

function run(ctx: Ctx, program: string, ...args: string[]): Promise<CommandResult> {
  return runCommand(ctx, program, args, { timeoutMs: Infinity });
}

/** Creates the file system of a volume with mkfs, and finds out with blkid whether a device has one. */
import { open, stat, statfs, truncate } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { parseMkfsOptions } from '../../config/volume-options/mkfs-options.js';
import type { VolumeSpec } from '../../config/volume-options/options.js';
import { UP_TO_DISK } from '../../lib/size.js';
import { mustSucceed, runCommand, LongCommands, longCommand, reportsErrno } from '../command.js';
import { type Mounter, readDeviceHead } from '../mounts/mounter.js';

/** Exit code of `blkid -p` if it finds nothing. Other codes except 0 are failures. */
const BLKID_NOTHING = 2;

/** Gives blank devices a file system. */
export interface DeviceFormatter {
  /**
   * Returns the type of the file system that blkid finds, or null if the device is blank.
   * @throws `unavailable` if the device is unreadable
   */
  readonly probe: (ctx: Ctx, device: string) => Promise<string | null>;
  /**
   * Creates the file system, and continues after the caller's timeout. Call it only after `probe` has
   * returned null: mkfs.ext4 overwrites data without asking.
   */
  readonly make: (ctx: Ctx, device: string, volume: VolumeSpec) => Promise<void>;
}

/** Creates the formatter. It remembers on which devices mkfs still runs. */
export function createFormatter(mounter: Pick<Mounter, 'readHead'>): DeviceFormatter {
  const formatting = new LongCommands('is being created (mkfs)');
  return {
    async probe(ctx: Ctx, device: string): Promise<string | null> {
      await formatting.wait(ctx, device);
      // This comes first, because blkid reports an unreadable device as blank.
      const head = await readDeviceHead(ctx, mounter, device);
      const result = await runCommand(ctx, 'blkid', ['-p', '-o', 'value', '-s', 'TYPE', device]);
      if (result.code === BLKID_NOTHING || isUnfinishedXfs(head)) return null;
      if (result.code !== 0)
        throw new AppError('internal', `blkid failed on ${device}: ${result.stderr.trim()}`);
      return result.stdout.trim() || 'unknown';
    },
    async make(ctx: Ctx, device: string, volume: VolumeSpec): Promise<void> {
      const force =
        volume.fs === 'xfs' && isUnfinishedXfs(await readDeviceHead(ctx, mounter, device)) ? ['-f'] : [];
      const program = `mkfs.${volume.fs}`;
      const args = [...mkfsArguments(volume), ...force, device];
      mustSucceed(program, await formatting.run(ctx, device, longCommand(program, args)));
    },
  };
}

const EARLY_FORMAT_TIMEOUT_MS = 10_000;

/**
 * Runs mkfs on the new backing file of a volume, which makes the first mount faster. Returns false and leaves
 * the file blank if that fails or takes too long: then `make` runs at the first mount, and reports the error.
 * @throws `no_space` if the pool has too little space for the file system
 */
export async function makeBeforeFirstMount(ctx: Ctx, file: string, volume: VolumeSpec): Promise<boolean> {
  const { blocks, size } = await stat(file);
  if (blocks > 0) return false;
  try {
    const args = [...mkfsArguments(volume), file];
    const options = { timeoutMs: EARLY_FORMAT_TIMEOUT_MS };
    mustSucceed('mkfs', await runCommand(ctx, `mkfs.${volume.fs}`, args, options));
    const journalBytes = await syncAndReadJournalBytes(file);
    if (volume.fs === 'ext4' && (await lacksJournal(file, journalBytes)))
      throw new AppError('no_space', `${file} has no journal`);
    return true;
  } catch (err) {
    await truncate(file, 0);
    await truncate(file, size);
    if (hasCode(err, 'no_space') || reportsErrno(err, 'ENOSPC')) {
      const text = `pool ${volume.pool} is full: its disk has no space for the journal of a new volume. Free some space, or choose another pool`;
      throw new AppError('no_space', text, { cause: err });
    }
    ctx.log.info({ err, file }, 'cannot format the new volume now: the first mount formats it');
    return false;
  }
}

/**
 * Syncs the file, and returns the size of the journal of its ext4, or 0 if it has none. That is the last word
 * of `s_jnl_blocks`.
 */
async function syncAndReadJournalBytes(file: string): Promise<number> {
  const handle = await open(file, 'r+');
  try {
    await handle.sync();
    const { buffer } = await handle.read(Buffer.alloc(4), 0, 4, 1024 + 0x14c);
    return buffer.readUInt32LE();
  } finally {
    await handle.close();
  }
}

/** True if the pool had too little space for the journal: mke2fs reports no error then, and leaves a hole. */
async function lacksJournal(file: string, bytes: number): Promise<boolean> {
  const [{ blocks }, { bavail, bsize }] = await Promise.all([stat(file), statfs(file)]);
  // ZFS always leaves a hole.
  return blocks * 512 < bytes && bavail * bsize < bytes;
}

const GIB = 2 ** 30;
const GROUP_BYTES = 16 * GIB;
/** mkfs.xfs demands a second group. */
const LAST_GROUP_BYTES = 128 * 2 ** 20;

/**
 * Returns the arguments of mkfs for a volume, without the device.
 *
 * Every Linux from 5.10 on mounts the file systems, and its tools can repair them: so the newest features of
 * the tools are disabled, unless the user asks for them. Options of the user come last and win.
 *
 * The journal has its blocks from the start. If it took them from the pool when it is first written, a full
 * pool would make the volume read-only. So ext4 has no lazy_journal_init: in a file, mke2fs only reserves the
 * blocks, as mkfs.xfs does.
 *
 * No mkfs discards the blocks first: those of a new volume are free anyway, and on a large one that takes
 * longer than Docker waits.
 */
export function mkfsArguments(volume: VolumeSpec): string[] {
  const { fs } = volume;
  // Another host may have written the record, and `-d DIRECTORY` would copy files of this one into the
  // volume.
  const mkfsOptions = parseMkfsOptions(fs, volume.mkfsOptions.join(' '));
  if (fs === 'ext4') return [...ext4Arguments(volume), ...withFeatures(mkfsOptions)];
  return [...xfsArguments(volume), ...mkfsOptions];
}

function ext4Arguments({ mkfsOptions, sizeBytes, provision }: VolumeSpec): string[] {
  // The kernel writes the inode tables later, if they are not initialized. That would free their blocks in a
  // thick volume.
  const lazy = provision === 'thick' ? 0 : 1;
  const always = ['-q', '-m', '0', '-E', `nodiscard,lazy_itable_init=${String(lazy)}`, '-O', OLD_TOOLS];
  const choosesBlocks = mkfsOptions.includes('-b') || mkfsOptions.includes('-T');
  return [
    ...always,
    // With blocks of 1 KiB, the default below 512 MiB, a directory is full after some 50,000 files.
    ...(choosesBlocks ? [] : ['-b', '4096']),
    // The default grows up to 1 GiB, too much for a volume that is large only to be on the safe side.
    ...(sizeBytes >= 32 * GIB && !names(mkfsOptions, '^has_journal') ? ['-J', 'size=128'] : []),
  ];
}

/** e2fsck before 1.47 refuses orphan_file, and Linux before 5.15 refuses it after a crash. */
const OLD_TOOLS = '^orphan_file';

/** mke2fs uses only the last `-O`. */
function withFeatures(options: readonly string[]): string[] {
  return options.map((option, index) => (options[index - 1] === '-O' ? `${OLD_TOOLS},${option}` : option));
}

/** mkfs.xfs rejects a setting that is given twice. */
function xfsArguments({ autogrowBytes, mkfsOptions, sectorBytes, sizeBytes }: VolumeSpec): string[] {
  // With the usual four groups, it could not follow its data to the largest disks (growth-limits.ts).
  const needsLargeGroups =
    autogrowBytes === UP_TO_DISK && sizeBytes >= GROUP_BYTES && sizeBytes < 4 * GROUP_BYTES;
  const groupBytes = Math.min(GROUP_BYTES, sizeBytes - LAST_GROUP_BYTES);
  return [
    '-q',
    '-K',
    // In a file, mkfs.xfs would choose the sector size of the pool's disk.
    ...(mkfsOptions.includes('-s') ? [] : ['-s', `size=${String(sectorBytes)}`]),
    // Linux before 5.19 refuses a file system with nrext64.
    ...(names(mkfsOptions, 'nrext64=') ? [] : ['-i', 'nrext64=0']),
    // rmapbt takes 1 % of the space, and only serves repairs of a mounted file system.
    ...(names(mkfsOptions, 'rmapbt=') ? [] : ['-m', 'rmapbt=0']),
    ...(sizeBytes > 256 * GIB ? ['-l', 'size=128m'] : []),
    ...(needsLargeGroups && !mkfsOptions.includes('-d') ? ['-d', `agsize=${String(groupBytes)}`] : []),
  ];
}

function names(options: readonly string[], setting: string): boolean {
  return options.some((option) => option.includes(setting));
}

/** Offset of `sb_inprogress` in the superblock of xfs. */
const XFS_IN_PROGRESS_OFFSET = 126;

/** True if mkfs.xfs was interrupted. blkid reports such a device as xfs, but it cannot contain data. */
export function isUnfinishedXfs(head: Buffer): boolean {
  return head.subarray(0, 4).toString('latin1') === 'XFSB' && head[XFS_IN_PROGRESS_OFFSET] === 1;
}

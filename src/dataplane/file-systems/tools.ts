/** Creates, detects, checks and grows file systems that are not mounted, with mkfs, blkid, e2fsck and resize2fs. */
import { open, stat, statfs, truncate } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { VolumeOptions } from '../../volume-options/options.js';
import { isDeviceInUse } from '../access/access.js';
import { type CommandResult, mustSucceed, runCommand } from '../command.js';
import type { Mounter } from '../mounts/mounter.js';
import { ext4Bytes, FSCK_REPAIRED, growExt4, isGrowthInterrupted, repairExt4 } from './ext4-growth.js';

/** Exit code of `blkid -p` if it finds nothing. Other codes except 0 are failures. */
const BLKID_NOTHING = 2;

/** Runs before the repair of an interrupted growth, and prevents it by throwing. */
export type BeforeRepair = () => Promise<void>;

/** What the caller adds to the growth of an ext4 that is not mounted. */
export interface GrowthHooks {
  readonly beforeRepair?: BeforeRepair;
  /** Learns that the growth was refused or has failed, also after the caller's timeout. Must not reject. */
  readonly onFailure?: (reason: unknown) => Promise<void>;
}

/** The tools that only ext4 has. */
interface Ext4Tools {
  /**
   * Runs e2fsck, unless the file system was unmounted cleanly. It replays the journal and makes all safe repairs. That takes
   * milliseconds for a clean file system, but possibly hours for a large damaged one, which is longer than a mount may take.
   * @throws `unavailable` if e2fsck cannot repair the file system automatically, or needs more time than the caller has
   */
  readonly check: (ctx: Ctx, device: string, beforeRepair?: BeforeRepair) => Promise<void>;
  /** Returns true while an ext4 is checked or extended. Between two programs of that work, the kernel reports the device as unused. */
  readonly isBusy: (device: string) => boolean;
  /** Returns the size of the ext4 on the device in bytes, also while it is mounted. */
  readonly sizeOfExt4: (ctx: Ctx, device: string) => Promise<number>;
  /**
   * Extends an ext4 to `sizeBytes`, which its device must have. The work continues after the caller's timeout.
   * @throws `in_use` if a container has it mounted; what `check` and `growExt4` throw
   */
  readonly growUnmountedExt4: (
    ctx: Ctx,
    device: string,
    sizeBytes: number,
    hooks?: GrowthHooks,
  ) => Promise<void>;
}

/** The work on file systems that are not mounted. */
export interface FileSystemTools extends Ext4Tools {
  /**
   * Returns the type of the file system that blkid finds, or null if the device is blank.
   * @throws `unavailable` if the device is unreadable
   */
  readonly probe: (ctx: Ctx, device: string) => Promise<string | null>;
  /**
   * Creates the file system, and continues after the caller's timeout. Call it only after `probe` has returned null: mkfs.ext4
   * overwrites data without asking.
   */
  readonly make: (ctx: Ctx, device: string, volume: VolumeOptions) => Promise<void>;
}

/** Creates the tools. They remember which programs still run on which device. */
export function createFileSystemTools(mounter: Pick<Mounter, 'readHead'>): FileSystemTools {
  const formatting = new LongCommands('is being created (mkfs)');
  /** Call it before blkid, which reports an unreadable device as blank. @throws `unavailable` if the device cannot be read */
  const readHead = (ctx: Ctx, device: string) =>
    mounter.readHead(ctx, device).catch((cause: unknown) => {
      const text = `${device} cannot be read: ${AppError.from(cause).message}`;
      throw new AppError('unavailable', text, { cause });
    });
  return {
    async probe(ctx: Ctx, device: string): Promise<string | null> {
      await formatting.wait(ctx, device);
      const head = await readHead(ctx, device);
      const result = await runCommand(ctx, 'blkid', ['-p', '-o', 'value', '-s', 'TYPE', device]);
      if (result.code === BLKID_NOTHING || isUnfinishedXfs(head)) return null;
      if (result.code !== 0)
        throw new AppError('internal', `blkid failed on ${device}: ${result.stderr.trim()}`);
      return result.stdout.trim() || 'unknown';
    },
    async make(ctx: Ctx, device: string, volume: VolumeOptions): Promise<void> {
      const force = volume.fs === 'xfs' && isUnfinishedXfs(await readHead(ctx, device)) ? ['-f'] : [];
      const program = `mkfs.${volume.fs}`;
      const args = [...mkfsArguments(volume), ...force, device];
      mustSucceed(program, await formatting.run(ctx, device, command(program, args)));
    },
    ...ext4Tools(readHead),
  };
}

type ReadHead = (ctx: Ctx, device: string) => Promise<Buffer>;

function ext4Tools(readHead: ReadHead): Ext4Tools {
  const checks = new LongCommands('is being checked and repaired (e2fsck)');
  const growths = new LongCommands('is being checked and extended (e2fsck, resize2fs)');
  /** Returns the result of e2fsck, or null if the file system needs no check. */
  async function runCheck(
    ctx: Ctx,
    device: string,
    beforeRepair?: BeforeRepair,
  ): Promise<CommandResult | null> {
    const preen = command('e2fsck', ['-p', device]);
    // A device that is still mounted, for example by a running container, needs no check: both mounts share the file system.
    // This comes before `readHead`, which reads from the device: its host may be unavailable.
    if (!checks.isRunning(device) && (await isDeviceInUse(device)) && !checks.isRunning(device)) return null;
    if (checks.isRunning(device)) return checks.run(ctx, device, preen);
    const head = await readHead(ctx, device);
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
    sizeOfExt4: async (ctx: Ctx, device: string) => ext4Bytes(await readHead(ctx, device)),
    async growUnmountedExt4(
      ctx: Ctx,
      device: string,
      sizeBytes: number,
      hooks: GrowthHooks = {},
    ): Promise<void> {
      await check(ctx, device, hooks.beforeRepair);
      if (await isDeviceInUse(device)) throw new AppError('in_use', `${device} is still mounted`);
      const head = await readHead(ctx, device);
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

const EARLY_FORMAT_TIMEOUT_MS = 10_000;
/** The system's text for ENOSPC. The exit codes of mkfs do not tell this cause from others. */
const NO_SPACE = 'No space left';

/**
 * Runs mkfs on the new backing file of a volume, which makes the first mount faster. Returns false and leaves the file blank
 * if that fails or takes too long: then `make` runs at the first mount, and reports the error.
 * @throws `no_space` if the pool has too little space for the file system
 */
export async function makeBeforeFirstMount(ctx: Ctx, file: string, volume: VolumeOptions): Promise<boolean> {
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
    if (hasCode(err, 'no_space') || AppError.from(err).message.includes(NO_SPACE)) {
      const text = `pool ${volume.pool} is full: its disk has no space for the journal of a new volume. Free some space, or choose another pool`;
      throw new AppError('no_space', text, { cause: err });
    }
    ctx.log.info({ err, file }, 'cannot format the new volume now: the first mount formats it');
    return false;
  }
}

/** Syncs the file, and returns the size of the journal of its ext4, or 0 if it has none. That is the last word of `s_jnl_blocks`. */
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

/**
 * Returns the arguments of mkfs for a volume, without the device.
 *
 * Every Linux from 5.10 on mounts the file systems, and its tools can repair them: so the newest features of the tools are
 * disabled, unless the user asks for them. Options of the user come last and win.
 *
 * The journal has its blocks from the start. If it took them from the pool when it is first written, a full pool would make the
 * volume read-only. So ext4 has no lazy_journal_init: in a file, mke2fs only reserves the blocks, as mkfs.xfs does.
 *
 * No mkfs discards the blocks first: those of a new volume are free anyway, and on a large one that takes longer than Docker waits.
 */
export function mkfsArguments(volume: VolumeOptions): string[] {
  const { fs, mkfsOptions } = volume;
  if (fs === 'ext4') return [...ext4Arguments(volume), ...withFeatures(mkfsOptions)];
  if (fs === 'xfs') return [...xfsArguments(volume), ...mkfsOptions];
  return [...btrfsArguments(volume), ...mkfsOptions];
}

/** With separate areas for data and metadata, btrfs keeps 81 MiB for itself: two thirds of the smallest volume. */
const MIXED_BELOW_BYTES = GIB / 2;

function btrfsArguments({ mkfsOptions, sizeBytes }: VolumeOptions): string[] {
  // One area for both allows only one node size and one profile.
  const choosesLayout = ['-n', '-m', '-d'].some((flag) => mkfsOptions.includes(flag));
  return ['-q', '-K', ...(sizeBytes < MIXED_BELOW_BYTES && !choosesLayout ? ['-M'] : [])];
}

function ext4Arguments({ mkfsOptions, sizeBytes, provision }: VolumeOptions): string[] {
  // The kernel writes the inode tables later, if they are not initialized. That would free their blocks in a thick volume.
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
function xfsArguments({ mkfsOptions, sizeBytes }: VolumeOptions): string[] {
  return [
    '-q',
    '-K',
    // Linux before 5.19 refuses a file system with nrext64.
    ...(names(mkfsOptions, 'nrext64=') ? [] : ['-i', 'nrext64=0']),
    // rmapbt takes 1 % of the space, and only serves repairs of a mounted file system.
    ...(names(mkfsOptions, 'rmapbt=') ? [] : ['-m', 'rmapbt=0']),
    ...(sizeBytes > 256 * GIB ? ['-l', 'size=128m'] : []),
  ];
}

function names(options: readonly string[], setting: string): boolean {
  return options.some((option) => option.includes(setting));
}

const LONGEST_MS = 24 * 60 * 60_000;

/** One or several programs that work on a device. */
type LongWork = (ctx: Ctx) => Promise<CommandResult>;

function command(program: string, args: readonly string[]): LongWork {
  return (ctx) => runCommand(ctx, program, args, { timeoutMs: Infinity });
}

/** Keeps the device open between two programs, so that no other volume can get its name. */
async function whileOpen(ctx: Ctx, device: string, work: LongWork): Promise<CommandResult> {
  const handle = await open(device, 'r');
  try {
    return await work({ ...ctx, signal: AbortSignal.timeout(LONGEST_MS) });
  } finally {
    await handle.close();
  }
}

/**
 * Runs programs that must not be interrupted, even if they take longer than a mount may take. After the caller's timeout, the
 * program continues, and later callers wait for it. The program opens the device exclusively, which prevents a detach.
 */
class LongCommands {
  readonly #activity: string;
  /** Device -> the program that runs on it. */
  readonly #running = new Map<string, Promise<CommandResult>>();

  /** @param activity completes the sentence "the file system on DEVICE ..." */
  constructor(activity: string) {
    this.#activity = activity;
  }

  isRunning(device: string): boolean {
    return this.#running.has(device);
  }

  /**
   * Runs the program, or waits for the one that already runs on the device.
   * @throws `unavailable` if it needs more time than the caller has
   */
  run(ctx: Ctx, device: string, work: LongWork): Promise<CommandResult> {
    let result = this.#running.get(device);
    if (!result) {
      result = whileOpen(ctx, device, work).finally(() => {
        this.#running.delete(device);
      });
      this.#running.set(device, result);
    }
    return this.#untilAborted(ctx, device, result);
  }

  /** Waits until no program runs on the device. @throws `unavailable` like `run` */
  async wait(ctx: Ctx, device: string): Promise<void> {
    // Ignores a failure: `run` reports it to its own caller.
    const ended = this.#running.get(device)?.catch(() => undefined);
    if (ended) await this.#untilAborted(ctx, device, ended);
  }

  async #untilAborted<T>({ signal }: Ctx, device: string, result: Promise<T>): Promise<T> {
    return unlessAborted(result, signal).catch((reason: unknown) => {
      if (!signal.aborted) throw reason;
      throw new AppError(
        'unavailable',
        `the file system on ${device} ${this.#activity}, which takes longer than the time limit of a mount: the work ` +
          'continues in the background; start the container again later',
      );
    });
  }
}

/** Offset of `sb_inprogress` in the superblock of xfs. */
const XFS_IN_PROGRESS_OFFSET = 126;

/** True if an ext4 was unmounted cleanly, so it needs no e2fsck (fs/ext4/ext4.h: s_magic, s_state, s_feature_incompat). */
function isClean(head: Buffer): boolean {
  const superblock = head.subarray(1024);
  const isUnmounted = superblock.readUInt16LE(0x38) === 0xef53 && superblock.readUInt16LE(0x3a) === 1;
  const needsRecovery = (superblock.readUInt32LE(0x60) & 4) !== 0;
  return isUnmounted && !needsRecovery;
}

/** True if mkfs.xfs was interrupted. blkid reports such a device as xfs, but it cannot contain data. */
function isUnfinishedXfs(head: Buffer): boolean {
  return head.subarray(0, 4).toString('latin1') === 'XFSB' && head[XFS_IN_PROGRESS_OFFSET] === 1;
}

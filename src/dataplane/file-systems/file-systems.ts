/** Mounts, observes and unmounts the file systems on attached devices. */
import { lstat, mkdir, open, readFile, rmdir } from 'node:fs/promises';
import path from 'node:path';
import type { FileSystem } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { onDisk } from '../../lib/on-disk.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { Owner } from '../../docker/user-remap.js';
import { parseMountOptions } from '../../config/volume-options/mount-options.js';
import type { VolumeSpec } from '../../config/volume-options/options.js';
import { isDeviceInUse, sequenceOf } from '../access/access.js';
import { reportsErrno } from '../command.js';
import { mountAt, type MountEntry, readMounts, readMountsAtOnce } from '../../lib/mount-info.js';
import { DATA_DIRECTORY, makeMountpoint, mountPathsOf } from '../mounts/mountpoints.js';
import type { Mounter as AnyMounter } from '../mounts/mounter.js';
import {
  isTight,
  limitUnwritten,
  makeBalloon,
  type Measured,
  measureSpace,
  resizeBalloon,
} from './balloon.js';
import {
  type RootOwner,
  type OwnerOnHost,
  isEmptyDirectory,
  restoreOwner,
  hasData,
  makeData,
  openData,
  openEntry,
} from './data-directory.js';
import { type Ext4Tools, createExt4Tools, type BeforeRepair } from './ext4.js';
import { awaitsGathering, gatherImportedFiles } from './imported-files.js';
import { type DeviceFormatter, makeBeforeFirstMount, createFormatter } from './mkfs.js';

type Mounter = Omit<
  AnyMounter,
  | 'guard'
  | 'cutOff'
  | 'abandon'
  | 'changePath'
  | 'letKeeperWrite'
  | 'connectWatcher'
  | 'watchMounts'
  | 'connectFreeze'
  | 'thawLeftover'
>;

/** The state of a mounted file system. */
export interface MountObservation {
  /** Path of the block device at the time of the mount. */
  readonly device: string;
  /** Mounted read-only, made read-only by the kernel after an error, or shut down. */
  readonly readOnly: boolean;
  /** The directory for containers exists. False if the mount or its removal was interrupted. */
  readonly prepared: boolean;
}

/**
 * discard: deleted files free space in the pool.
 *
 * dioread_lock: ext4 marks blocks as written before it writes their data. Without this option it marks them
 * afterwards, which fails if the pool is full. Later writes to these blocks then read as zeros after the next
 * mount, even if they were flushed and acknowledged (as of Linux 6.18).
 */
const MOUNT_OPTIONS: Record<FileSystem, readonly string[]> = {
  ext4: ['dioread_lock', 'discard'],
  // nouuid: the host may have a copy of the volume mounted. The lock of the backing file already prevents a
  // second mount.
  xfs: ['discard', 'nouuid'],
};

/** Discarded blocks of a thick volume would return to the pool. */
function mountOptions({ fs, mountOptions: recorded, provision }: VolumeSpec): string[] {
  // Another host may have written the record, and options such as `journal_dev` name devices of this one.
  const given = parseMountOptions(fs, recorded.join(','));
  return [...MOUNT_OPTIONS[fs], ...given, ...(provision === 'thick' ? ['nodiscard'] : [])];
}

/** The file systems of this host's volumes. */
export interface FileSystems extends DeviceFormatter, Omit<Ext4Tools, 'check'> {
  readonly makeBeforeFirstMount: typeof makeBeforeFirstMount;
  /** Checks and mounts a file system, and creates the directory for containers if it is missing. */
  readonly mount: (ctx: Ctx, request: MountRequest) => Promise<void>;
  /**
   * Opens the directory for containers, so that its path cannot be redirected until the result is disposed
   * of. While the directory is open, its file system cannot be unmounted.
   * @param entry opens the directory or the regular file with this name in it instead
   * @throws `conflict` for a link
   */
  readonly holdData: (mountpoint: string, entry?: string) => Promise<AsyncDisposable>;
  /** Returns true if the directory for containers has no files. */
  readonly isEmpty: (mountpoint: string) => Promise<boolean>;
  /** Applies `restoreOwner` to the directory for containers. */
  readonly restoreOwner: (
    mountpoint: string,
    given: RootOwner,
    isReplaced: () => Promise<boolean>,
  ) => Promise<void>;
  /** Waits until the disk has all earlier writes. Does nothing if nothing is mounted there. */
  readonly flush: (ctx: Ctx, mountpoint: string) => Promise<void>;
  /** Unmounts whatever is mounted there. Idempotent. */
  readonly unmount: (ctx: Ctx, mountpoint: string) => Promise<void>;
  /**
   * Shuts down a file system whose device is gone: even reads of cached files fail then in the containers
   * that still have it mounted. With `dead`, it also works if only they have mounted it, for example after a
   * restart of the plugin. The caller unmounts it.
   * @param changes `sync` writes them first, for a device that still works
   * @throws `internal` if nothing is mounted there, or if the file system cannot do this
   */
  readonly shutDown: (
    ctx: Ctx,
    mountpoint: string,
    dead?: DeadFileSystem,
    changes?: 'sync' | 'drop',
  ) => Promise<void>;
  /** Returns the state of the mount, or null if nothing is mounted there. */
  readonly observe: (mountpoint: string, isImported?: boolean) => Promise<MountObservation | null>;
  /** Returns the device of a file system that is mounted and accepts writes; otherwise null. */
  readonly workingDeviceAt: (mountpoint: string) => string | null;
  readonly measure: (mounts: readonly MeasuredMount[]) => Promise<(Measured | null)[]>;
  /**
   * Sets the size of the balloon, a file that takes free space from the users of a mounted file system
   * (balloon.ts).
   * @throws `internal` if the file system does not have enough free space; `unavailable` while the balloon is
   * suspended
   */
  readonly resizeBalloon: (ctx: Ctx, mountpoint: string, bytes: number) => Promise<void>;
  /**
   * Slows down the writers of a file system with a balloon, until the result is called. Calls for one file
   * system must not overlap. Never rejects. It has no effect on direct I/O, or before Linux 6.2. After a
   * kill, it lasts until the next resize of the balloon.
   */
  readonly slowWriters: (ctx: Ctx, mountpoint: string) => Promise<() => Promise<void>>;
  /**
   * Waits for a resize of the balloon, and refuses later ones until the result is called. They would wait for
   * a frozen file system.
   */
  readonly suspendBalloon: (ctx: Ctx, mountpoint: string) => Promise<() => void>;
}

/**
 * Creates the one object through which the plugin changes file systems.
 * @param onHost translates the owner that a user has asked for, if the engine remaps users
 */
export function createFileSystems(
  mounter: Mounter,
  onHost: OwnerOnHost = (owner: Owner) => Promise.resolve(owner),
): FileSystems {
  const { check, ...ext4 } = createExt4Tools(mounter);
  /** By mountpoint. An unmount would fail while a resize has the balloon file open. */
  const locks = new KeyedMutex();
  return {
    ...createFormatter(mounter),
    ...ext4,
    makeBeforeFirstMount,
    async mount(ctx: Ctx, request: MountRequest): Promise<void> {
      if (request.volume.fs === 'ext4') await check(ctx, request.device, request.beforeRepair);
      await mount(ctx, mounter, request, onHost);
    },
    holdData: (mountpoint, entry) => holdData(mounter, mountpoint, entry),
    isEmpty: (mountpoint: string) =>
      readVolume(mounter, mountpoint, () => isEmptyDirectory(path.join(mountpoint, DATA_DIRECTORY))),
    async restoreOwner(mountpoint: string, given: RootOwner, isReplaced: () => Promise<boolean>) {
      const owner = { ...given, ...(await onHost(given)) };
      await readVolume(mounter, mountpoint, () =>
        restoreOwner(path.join(mountpoint, DATA_DIRECTORY), owner, isReplaced),
      );
    },
    flush: (ctx: Ctx, mountpoint: string) => flush(ctx, mounter, mountpoint),
    unmount: (ctx: Ctx, mountpoint: string) =>
      locks.run(mountpoint, ctx.signal, () => unmount(ctx, mounter, mountpoint)),
    shutDown: (ctx, mountpoint, dead, changes) =>
      locks.run(mountpoint, ctx.signal, async () => {
        if (dead && !(await entryOf(mountpoint))) await mountDead(ctx, mounter, mountpoint, dead);
        await mounter.shutDown(ctx, mountpoint, changes);
      }),
    async observe(mountpoint: string, isImported = false): Promise<MountObservation | null> {
      const entry = await anyEntryOf(mountpoint);
      if (!entry) return null;
      if (entry.mountpoint !== mountpoint)
        return { device: entry.source, readOnly: isReadOnly(entry), prepared: false };
      const data = await observeData(mountpoint);
      const readOnly = isReadOnly(entry) || data === 'shut down';
      const isUnfinished =
        isImported &&
        (await readVolume(mounter, mountpoint, () => awaitsGathering(mountpoint), 'balloon').catch(
          () => false,
        ));
      return { device: entry.source, readOnly, prepared: data !== 'missing' && !isUnfinished };
    },
    workingDeviceAt(mountpoint: string): string | null {
      const entry = mountAt(readMountsAtOnce(), mountpoint);
      return entry && !isReadOnly(entry) ? entry.source : null;
    },
    measure: (mounts) => measure(mounter, mounts),
    ...balloonRequests(mounter, locks),
  };
}

async function holdData(mounter: Mounter, mountpoint: string, entry?: string): Promise<AsyncDisposable> {
  await onVolume(mountpoint, () => mounter.prefetch(mountpoint, 'all'));
  const data = path.join(mountpoint, DATA_DIRECTORY);
  const opening = entry === undefined ? openData(data) : openEntry(data, entry);
  try {
    return await onVolume(mountpoint, () => opening);
  } catch (reason) {
    // It may still succeed after the time limit.
    opening.then((handle) => handle.close()).catch(() => undefined);
    throw reason;
  }
}

function balloonRequests(
  mounter: Mounter,
  locks: KeyedMutex,
): Pick<FileSystems, 'resizeBalloon' | 'slowWriters' | 'suspendBalloon'> {
  /** Each suspension is a separate object, because one may end after the next has begun. */
  const suspensions = new Set<{ readonly mountpoint: string }>();
  /** The file systems whose writers are slowed down: mountpoint -> whether it needs a limit afterwards. */
  const slowed = new Map<string, boolean>();
  return {
    resizeBalloon: (ctx: Ctx, mountpoint: string, bytes: number): Promise<void> =>
      locks.run(mountpoint, ctx.signal, async () => {
        if ([...suspensions].some((one) => one.mountpoint === mountpoint))
          throw new AppError('unavailable', 'the file system is frozen for a snapshot');
        const entry = await entryOf(mountpoint);
        if (!entry) return;
        const measure = () => readVolume(mounter, mountpoint, () => isTight(mountpoint, bytes), 'balloon');
        const isLimited = bytes > 0 && (await unlessAborted(measure(), ctx.signal));
        if (slowed.has(mountpoint)) slowed.set(mountpoint, isLimited);
        else await limitUnwritten(ctx, entry.source, isLimited);
        const mounted = { device: entry.source, directory: mountpoint, type: entry.type };
        if (await mounter.resizeBalloon(ctx, mounted, bytes)) return;
        const resizing = onVolume(mountpoint, () => resizeBalloon(ctx, mountpoint, bytes));
        await unlessAborted(resizing, ctx.signal);
      }),
    async slowWriters(ctx: Ctx, mountpoint: string) {
      const limit = async (isLimited: boolean, isSlow: boolean) => {
        const entry = await entryOf(mountpoint).catch(() => null);
        if (entry) await limitUnwritten(ctx, entry.source, isLimited, isSlow);
      };
      slowed.set(mountpoint, true);
      await limit(true, true);
      return () => {
        const isLimited = slowed.get(mountpoint) === true;
        slowed.delete(mountpoint);
        return limit(isLimited, false);
      };
    },
    suspendBalloon: (ctx: Ctx, mountpoint: string) =>
      locks.run(mountpoint, ctx.signal, () => {
        const suspension = { mountpoint };
        suspensions.add(suspension);
        return Promise.resolve(() => void suspensions.delete(suspension));
      }),
  };
}

/**
 * Runs an operation that can hang, because the host with the data may be unavailable, or the file system
 * frozen.
 */
function onVolume<T>(mountpoint: string, operation: () => Promise<T>): Promise<T> {
  return onDisk(`the file system of volume ${path.basename(mountpoint)}`, operation);
}

/**
 * Like `onVolume`, for a read that may need the device. A thread that waits for a device cannot be killed, so
 * the plugin could not restart until that device answers again.
 */
function readVolume<T>(
  mounter: Mounter,
  mountpoint: string,
  read: () => Promise<T>,
  what: 'balloon' | 'all' = 'all',
): Promise<T> {
  return onVolume(mountpoint, () => mounter.prefetch(mountpoint, what).then(read));
}

interface MeasuredMount {
  readonly mountpoint: string;
  readonly sizeBytes: number;
}

/**
 * Measures the space of file systems on devices of `sizeBytes`. The results are in the order of `mounts`. A
 * result is null if the file system is not mounted, or read-only.
 */
async function measure(mounter: Mounter, mounts: readonly MeasuredMount[]): Promise<(Measured | null)[]> {
  if (mounts.length === 0) return [];
  const entries = new Map((await readMounts()).map((entry) => [entry.mountpoint, entry]));
  return Promise.all(
    mounts.map(async ({ mountpoint, sizeBytes }) => {
      const entry = entries.get(mountpoint);
      if (!entry || isReadOnly(entry)) return null;
      // Fails while the file system is being unmounted, or after it has shut itself down.
      return readVolume(mounter, mountpoint, () => measureSpace(entry, sizeBytes), 'balloon').catch(
        () => null,
      );
    }),
  );
}

async function flush(ctx: Ctx, mounter: Mounter, mountpoint: string): Promise<void> {
  if (await entryOf(mountpoint)) await mounter.flush(ctx, mountpoint);
}

async function unmount(ctx: Ctx, mounter: Mounter, mountpoint: string): Promise<void> {
  const { pin, staging } = mountPathsOf(mountpoint);
  for (let entry = await anyEntryOf(mountpoint); entry; entry = await anyEntryOf(mountpoint)) {
    const { mountpoint: directory, source } = entry;
    await mounter
      .unmount(ctx, { device: source, directory }, directory === mountpoint ? pin : '')
      .catch((reason: unknown) => {
        if (!reportsErrno(reason, 'EBUSY')) throw reason;
        const { code, message } = AppError.from(reason);
        const remedy = `a program on this host uses files of the volume: find it with "fuser -vm ${source}", and stop it`;
        throw new AppError(code, `${message}: ${remedy}`, { cause: reason });
      });
    // Other programs may use the device next.
    await limitUnwritten(ctx, source, false);
  }
  await failPoint('before mountpoint remove');
  for (const directory of [pin, staging, mountpoint]) await removeMountpoint(directory);
}

/** A file system whose device no longer works. */
export interface DeadFileSystem {
  readonly device: string;
  /** The result of `sequenceOf` while the device still worked. */
  readonly sequence: string;
  readonly type: FileSystem;
}

/**
 * Mounts a dead file system again, so that it can be shut down. That works because a second mount does not
 * read the device. Does nothing if no container has it mounted.
 */
async function mountDead(
  ctx: Ctx,
  mounter: Mounter,
  directory: string,
  { device, sequence, type }: DeadFileSystem,
): Promise<void> {
  // While the device is open, another volume cannot get its name.
  const handle = await open(device, 'r');
  try {
    if (sequence === '' || sequence !== sequenceOf(device) || !(await isDeviceInUse(device))) return;
    // The file of an initiator names its volume. After the end of the initiator, its path is `/`.
    const file = await readFile(path.join('/sys/block', path.basename(device), 'loop/backing_file'), 'utf8');
    if (!file.includes(path.basename(directory)) && !/^\/\s/.test(file)) return;
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await mounter.mount(ctx, { device, directory, type, options: 'noatime' });
  } finally {
    await handle.close();
    await removeMountpoint(directory);
  }
}

/**
 * Fails silently if something is still mounted there, and for the mountpoint of a volume (mountpoints.ts).
 */
async function removeMountpoint(mountpoint: string): Promise<void> {
  await rmdir(mountpoint).catch(() => undefined);
}

interface MountRequest {
  readonly beforeRepair?: BeforeRepair;
  readonly device: string;
  readonly mountpoint: string;
  readonly volume: VolumeSpec;
}

async function mount(
  ctx: Ctx,
  mounter: Mounter,
  { device, mountpoint, volume }: MountRequest,
  onHost: OwnerOnHost,
): Promise<void> {
  const mountPaths = mountPathsOf(mountpoint);
  const { pin, staging } = mountPaths;
  await makeMountpoint(mountpoint);
  for (const directory of [staging, pin]) await mkdir(directory, { recursive: true, mode: 0o700 });
  await failPoint('before mount');
  const options = mountOptions(volume).join(',');
  await mounter.mount(ctx, { device, directory: staging, type: volume.fs, options });
  const data = path.join(staging, DATA_DIRECTORY);
  await failPoint('before data directory');
  try {
    if (volume.importedImage !== undefined) await gatherImportedFiles(staging);
    // Later changes of the owner, by users of the volume, stay.
    if (!(await hasData(data))) await makeData(data, { ...volume, ...(await onHost(volume)) });
    await mounter.publish(ctx, mountPaths);
  } catch (reason) {
    await unmount(ctx, mounter, mountpoint).catch(() => undefined);
    throw reason;
  }
  await removeMountpoint(staging);
  const hasBalloon = await makeBalloon(mountpoint).catch((err: unknown) => {
    ctx.log.warn(
      { err, mountpoint },
      'cannot create the file .balloon in the volume: the volume may show more free space than its pool has',
    );
    return false;
  });
  await limitUnwritten(ctx, device, hasBalloon && (await isTight(mountpoint).catch(() => true)));
}

async function entryOf(mountpoint: string): Promise<MountEntry | null> {
  return (await readMounts()).findLast((entry) => entry.mountpoint === mountpoint) ?? null;
}

/** Also finds the mounts that an interrupted mount or unmount has left. Returns the one to unmount first. */
async function anyEntryOf(mountpoint: string): Promise<MountEntry | null> {
  const { pin, staging } = mountPathsOf(mountpoint);
  const entries = await readMounts();
  const at = (directory: string) => entries.findLast((entry) => entry.mountpoint === directory);
  return at(mountpoint) ?? at(staging) ?? at(pin) ?? null;
}

/**
 * Returns true if the file system accepts no writes. Since Linux 6.15, ext4 still shows `rw` after an error,
 * and adds `emergency_ro`.
 */
export function isReadOnly({ superOptions }: MountEntry): boolean {
  return superOptions.includes('ro') || superOptions.includes('emergency_ro');
}

/**
 * After an error, xfs shuts itself down: it stays mounted, and every call fails with EIO. On other failures,
 * assumes that the directory exists, so that a mounted volume is never treated as unprepared by mistake.
 */
async function observeData(mountpoint: string): Promise<'present' | 'missing' | 'shut down'> {
  return onVolume(mountpoint, () => lstat(path.join(mountpoint, DATA_DIRECTORY))).then(
    (found) => (found.isDirectory() ? 'present' : 'missing'),
    (reason: unknown) => {
      const { code } = reason as NodeJS.ErrnoException;
      if (code === 'EIO') return 'shut down';
      return code === 'ENOENT' ? 'missing' : 'present';
    },
  );
}

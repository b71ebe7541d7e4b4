/**
 * Turns the data of a volume, wherever it is stored, into a block device of this host. The file system starts
 * at offset 0 of the device, so each implementation can attach volumes that another one has written.
 */
import type { Ctx } from '../../context.js';
import { constants } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { pollUntil } from '../../lib/poll.js';
import type { VolumeSpec } from '../../config/volume-options/options.js';
import type { Admission } from '../vsm/targets.js';
import { readAttribute } from '../sysfs.js';

/**
 * A `direct` device is a loop device on the backing file. Only the host that stores the volume can have one.
 * A `shared` device reaches a shared pool, without a target (shared-access.ts).
 */
export type AccessKind = 'direct' | 'iscsi' | 'shared';

/** Where an initiator finds a target. */
export interface TargetAddress {
  readonly iqn: string;
  /** ADDRESS:PORT, with an IPv6 address in brackets. */
  readonly portal: string;
}

/** Which volume to attach, with its options, and the account to log in with. */
export interface DeviceSpec extends VolumeSpec {
  readonly kind: AccessKind;
  readonly volume: string;
  readonly volumeId: string;
  /** Null in a shared pool. */
  readonly target: TargetAddress | null;
  readonly account: Admission;
}

/** The device of a volume on this host. */
export interface Device {
  readonly kind: AccessKind;
  /**
   * - absent: there is no device.
   * - starting: not usable yet; becomes ready automatically.
   * - ready: usable.
   * - draining: usable until its last user closes it, then it disappears.
   * - failed: broken; if it is mounted, its users get I/O errors.
   * - silent: the initiator does not answer; the device may still be in use.
   */
  readonly state: 'absent' | 'starting' | 'ready' | 'draining' | 'failed' | 'silent';
  /** Path of the block device while it is usable: ready or draining. */
  readonly path: string | null;
  /** Identifies the backing file that a direct device uses (pools/file/identity.ts), if known. */
  readonly file?: string | undefined;
  /**
   * Epoch of the attachment that the device belongs to; null if there is no device, or if the epoch is
   * unknown.
   */
  readonly epoch: number | null;
  /** True if the device is ready and `attach` would keep it for this spec. */
  isFor(spec: DeviceSpec): boolean;
}

/** How `detach` treats a device that is still in use. */
export interface DetachOptions {
  /**
   * How long to wait while a stopping container still has the device mounted, in milliseconds; 10 s by
   * default.
   */
  readonly timeoutMs?: number;
  /**
   * Removes the device at once, even if it is mounted: its users get I/O errors. The kernel cannot remove a
   * direct device that is mounted. That one stays as `failed`, with the lock of its file, until the next
   * `detach` or `attach` finds it unused.
   */
  readonly force?: boolean;
  /**
   * With `force`: a direct device no longer counts as that of its volume. It still has the lock of its file,
   * so the volume needs another one (`Snapshots.renewFile`).
   */
  readonly abandons?: boolean;
}

/** A host with a later epoch has used the data in a shared pool, and no longer uses it. */
export class LaterEpochError extends AppError {
  readonly epoch: number;

  constructor(message: string, epoch: number) {
    super('unavailable', message);
    this.epoch = epoch;
  }
}

/** One way to give this host the device of a volume. */
export interface Access {
  /**
   * Returns the path of a block device. A new one has at least `sizeBytes` bytes. Idempotent.
   * @throws `in_use` if the device of an earlier attachment is still mounted; a LaterEpochError
   */
  attach(ctx: Ctx, spec: DeviceSpec): Promise<string>;
  /**
   * Cuts every device of an earlier epoch than `spec.account.epoch` off from the data, for good, also one
   * whose host does not answer. Never touches a device of that epoch or a later one. Idempotent. Only a
   * shared pool has this: elsewhere the target does it. It may leave the device of `spec` attached.
   */
  readonly fence?: (ctx: Ctx, spec: DeviceSpec) => Promise<void>;
  /** Returns the state of the volume's device on this host. */
  observe(ctx: Ctx, volumeId: string): Promise<Device>;
  /**
   * Extends the device to at least `sizeBytes` after its data has grown, also while it is mounted.
   * Idempotent.
   * @throws `unavailable` if there is no device, or if it cannot reach that much data yet
   */
  grow(ctx: Ctx, spec: DeviceSpec): Promise<void>;
  /**
   * Removes the device. Idempotent.
   * @throws `in_use` while the device is mounted in any mount namespace of the host, for example by a
   * container: the container would get I/O errors. With `force`: `unavailable` if the Docker engine does not
   * answer. Even then the device is removed, but its initiator's container remains.
   */
  detach(ctx: Ctx, volumeId: string, options?: DetachOptions): Promise<void>;
  /**
   * Returns the IDs of the volumes that have a device on this host, in any state. A quick list may include
   * devices that have just gone, and those of other adapters.
   */
  list(isQuick?: boolean): Promise<string[]>;
  /**
   * True if somebody has removed the initiator's container, so a silent device never comes back.
   * @throws `unavailable`
   */
  isInitiatorRemoved(ctx: Ctx, volumeId: string): Promise<boolean>;
}

/** Combines direct and iSCSI access: attaches by the requested kind, and finds a device of either kind. */
export function createCombinedAccess(adapters: Readonly<Record<'direct' | 'iscsi', Access>>): Access {
  const { direct, iscsi } = adapters;
  const accessFor = ({ kind }: DeviceSpec) => (kind === 'direct' ? direct : iscsi);
  return {
    attach: (ctx, spec) => accessFor(spec).attach(ctx, spec),
    grow: (ctx, spec) => accessFor(spec).grow(ctx, spec),
    async observe(ctx, volumeId) {
      const device = await direct.observe(ctx, volumeId);
      return device.state === 'absent' ? iscsi.observe(ctx, volumeId) : device;
    },
    async detach(ctx, volumeId, options) {
      const { state } = await direct.observe(ctx, volumeId);
      await direct.detach(ctx, volumeId, options);
      // With a direct device, this skips the initiator: its removal needs the Docker engine, which may be
      // unavailable.
      if (state === 'absent') await iscsi.detach(ctx, volumeId, options);
    },
    list: async (isQuick) => [...new Set([...(await direct.list(isQuick)), ...(await iscsi.list())])],
    isInitiatorRemoved: (ctx, volumeId) => iscsi.isInitiatorRemoved(ctx, volumeId),
  };
}

/** Error codes for a device that does not exist any more, so nobody can use it. */
const GONE = new Set(['ENOENT', 'ENXIO', 'ENODEV', 'ENOMEDIUM']);

/**
 * Returns true if the device is mounted in any mount namespace of the host, or if a program has opened it
 * exclusively. In both cases the kernel refuses an exclusive open.
 * @throws `unavailable` if the check fails: the device must not be detached then
 */
export async function isDeviceInUse(device: string): Promise<boolean> {
  try {
    const handle = await open(device, constants.O_RDONLY | constants.O_EXCL);
    await handle.close();
    return false;
  } catch (reason) {
    const { code = '' } = reason as NodeJS.ErrnoException;
    if (code === 'EBUSY') return true;
    if (GONE.has(code)) return false;
    throw AppError.from(reason, 'unavailable', `cannot check whether ${device} is in use`);
  }
}

/**
 * Returns the sequence number (diskseq) of a device, which distinguishes it from an earlier one with the same
 * name: the kernel reuses names at once. It is empty before Linux 5.15, and if there is no such device. Some
 * kernels before 6.5 never change it, so an equal number proves nothing.
 */
export function sequenceOf(device: string): string {
  try {
    return readAttribute(device, 'diskseq');
  } catch {
    return '';
  }
}

const SECTOR_BYTES = 512;

/** Returns the size of a block device in bytes, without reading from it. */
export async function sizeOfDevice(device: string): Promise<number> {
  const sectors = await readFile(path.join('/sys/block', path.basename(device), 'size'), 'utf8');
  return Number(sectors) * SECTOR_BYTES;
}

/** Implements `Access.grow` with `extend`, which is called only for a device that is too small. */
export async function growDevice(
  device: string | null,
  { volume, sizeBytes }: DeviceSpec,
  extend: (device: string) => Promise<void>,
): Promise<void> {
  if (device === null) throw new AppError('unavailable', `volume ${volume} has no device on this host`);
  if ((await sizeOfDevice(device)) < sizeBytes) await extend(device);
  if ((await sizeOfDevice(device)) < sizeBytes)
    throw new AppError('unavailable', `the device of volume ${volume}, ${device}, has not grown yet`);
}

/** The type of `isDeviceInUse`, which tests replace. */
export type IsDeviceInUse = (device: string) => Promise<boolean>;

/**
 * On a busy host, the kernel frees a container's mount namespace seconds after Docker reports the container
 * as stopped.
 */
const UNUSED_TIMEOUT_MS = 10_000;
const POLL_MS = 20;

/**
 * Waits until nobody has the device mounted, or until its name belongs to another device.
 * @throws `in_use` if the device is still mounted after `timeoutMs`
 */
export async function waitUntilUnused(
  ctx: Ctx,
  device: string,
  timeoutMs = UNUSED_TIMEOUT_MS,
  isInUse: IsDeviceInUse = isDeviceInUse,
): Promise<void> {
  const sequence = sequenceOf(device);
  const isUnused = async () => !(await isInUse(device)) || sequence !== sequenceOf(device);
  if (await pollUntil(ctx, { everyMs: POLL_MS, forMs: timeoutMs }, isUnused)) return;
  throw new AppError(
    'in_use',
    `${device} is still in use: stop the containers that use the volume. If there are none, its file system is probably ` +
      `frozen: thaw it with "mount ${device} /mnt; fsfreeze -u /mnt; umount /mnt"`,
  );
}

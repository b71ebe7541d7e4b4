/**
 * Attaches a volume on the host that stores it, without a target: with a loop device on the volume's file.
 *
 * INVARIANT: the device holds the exclusive lock of the file (plugin/roles/mounter.c), so no target serves
 * the file at the same time. The kernel removes the device only after its last user has closed it, even if
 * the plugin was killed or removed.
 */
import { type FileHandle, readdir } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import { reportsErrno } from '../command.js';
import { CannotOpenError, type Mounter, type OpenDevice } from '../mounts/mounter.js';
import { releaseFile, holdFile, isBackingFile, renewTime } from '../pools/file/identity.js';
import { backingFile } from '../pools/file/layout.js';
import { probePool, type PoolPaths } from '../pools/file/pool-probe.js';
import { GUARD_BYTES } from '../pools/file/other-devices.js';
import { findPool } from '../pools/file/pool-directory.js';
import { readAttribute } from '../sysfs.js';
import {
  type Access,
  type Device,
  type DeviceSpec,
  growDevice,
  sequenceOf,
  waitUntilUnused,
} from './access.js';

export interface DirectAccessOptions {
  readonly mounter: Pick<Mounter, 'attach' | 'abandon' | 'cutOff' | 'fileOf' | 'growDevice' | 'renewTime'>;
  readonly paths: PoolPaths;
  /** Returns the pool in which a mount hides this file of the volume, if there is one. */
  readonly findHiddenPool?: (volumeId: string, file: string) => Promise<string | undefined>;
}

const BLOCK_DEVICES = '/sys/block';
/**
 * Finds the volume in the path of a device's file, without a request to a disk that may hang. Matches only
 * the end of the path: its start differs if an earlier process of the plugin attached the device.
 */
const BACKING = /\/([a-z0-9-]+)\/([a-z0-9-]+\.img)( \(deleted\))?$/;
/** Error codes for the attributes of a device that has no file, or does not exist. */
const GONE = new Set(['ENOENT', 'ENODEV', 'ENXIO']);
/** The size limit of a device that was cut off from its file (mounter.c). */
const CUT_OFF_BYTES = 512;
/** That of a device which the plugin has abandoned. */
const ABANDONED_BYTES = 1024;
const GONE_MS = 5000;
const POLL_MS = 5;

export function createDirectAccess(options: DirectAccessOptions): Access {
  /**
   * The open devices by volume ID. Without an open handle, the kernel would remove a device that is not
   * mounted yet.
   */
  const handles = new Map<string, FileHandle>();
  const devices = new KnownDevices(options);
  async function remove(ctx: Ctx, volumeId: string, timeoutMs?: number): Promise<void> {
    const { device } = (await devices.find(volumeId)) ?? {};
    if (device !== undefined) await waitUntilUnused(ctx, device, timeoutMs);
    await handles.get(volumeId)?.close();
    handles.delete(volumeId);
    await waitUntilGone(ctx, devices, volumeId);
    await devices.release(volumeId);
  }
  return {
    observe: async (_ctx, volumeId) => describe(await devices.find(volumeId)),
    async attach(ctx, spec) {
      const there = await devices.find(spec.volumeId);
      if (there?.isCutOff === true) await remove(ctx, spec.volumeId);
      else if (there !== null) return there.device;
      const { device, handle } = await makeDevice(ctx, options, spec);
      handles.set(spec.volumeId, handle);
      await devices.add(spec, device);
      return device;
    },
    async grow(ctx, spec) {
      const found = await devices.find(spec.volumeId);
      await growDevice(found?.device ?? null, spec, (device) => options.mounter.growDevice(ctx, device));
    },
    async detach(ctx, volumeId, { timeoutMs, force = false, abandons = false } = {}) {
      const found = force ? await devices.find(volumeId) : null;
      if (found === null) return remove(ctx, volumeId, timeoutMs);
      if (!abandons) return options.mounter.cutOff(ctx, found.device, found.file ?? '');
      await options.mounter.abandon(ctx, found.device, found.file ?? '');
      return remove(ctx, volumeId);
    },
    list: (isQuick) => devices.list(isQuick),
    isInitiatorRemoved: () => Promise.resolve(false),
  };
}

function describe(found: KnownDevice | null): Device {
  const state = found === null ? 'absent' : found.isCutOff === true ? 'failed' : 'ready';
  const usable = found !== null && state === 'ready' ? found.device : null;
  return {
    kind: 'direct',
    state,
    path: usable,
    file: found?.file,
    epoch: null,
    isFor: () => usable !== null,
  };
}

async function waitUntilGone(ctx: Ctx, devices: KnownDevices, volumeId: string): Promise<void> {
  const deadline = performance.now() + GONE_MS;
  for (let found = await devices.find(volumeId); found !== null; found = await devices.find(volumeId)) {
    if (ctx.signal.aborted || performance.now() > deadline)
      throw new AppError(
        'in_use',
        `cannot detach the volume, because another program still has its device open: find that program with "fuser -v ${found.device}", and stop it`,
      );
    await sleep(POLL_MS, ctx.signal);
  }
}

interface KnownDevice {
  readonly device: string;
  /** Distinguishes the device from a later one with the same name (`sequenceOf`). */
  readonly sequence: string;
  /** Identifies the file that the device uses (pools/file/identity.ts); undefined if unknown. */
  readonly file: string | undefined;
  /**
   * Undefined until `find` has searched for the pool. `find` ignores volumes without a pool on this host: if
   * several hosts run in containers on one machine, each sees the loop devices of all.
   */
  pool: string | undefined;
  /** The result of the last `find`. */
  wasFound?: boolean;
  /** The last `find` has seen that the device no longer reaches its file. */
  isCutOff?: boolean;
}

/** Finds the direct devices of this host's volumes. */
class KnownDevices {
  readonly #mounter: DirectAccessOptions['mounter'];
  readonly #paths: PoolPaths;
  readonly #findHiddenPool: DirectAccessOptions['findHiddenPool'];
  /**
   * The devices by volume ID. A device that has disappeared stays here until `release`. The map is complete,
   * because only this process creates devices.
   */
  #all: Promise<Map<string, KnownDevice>> | null = null;

  constructor({ mounter, paths, findHiddenPool }: DirectAccessOptions) {
    this.#findHiddenPool = findHiddenPool;
    this.#mounter = mounter;
    this.#paths = paths;
  }

  async find(volumeId: string): Promise<KnownDevice | null> {
    const known = (await this.#devices()).get(volumeId);
    if (known === undefined) return null;
    const now = inspect(known.device);
    const exists = await this.#isSameDevice(known, now, volumeId);
    if (exists) known.pool ??= await this.#findPool(volumeId, known.file);
    known.isCutOff = now.isCutOff;
    known.wasFound = exists && known.pool !== undefined;
    return known.wasFound ? known : null;
  }

  async #findPool(volumeId: string, file: string | undefined): Promise<string | undefined> {
    const pool = await findPool(this.#paths, volumeId);
    return pool ?? (file === undefined ? undefined : this.#findHiddenPool?.(volumeId, file));
  }

  async list(isQuick = false): Promise<string[]> {
    const devices = await this.#devices();
    const ids = [...devices.keys()];
    const find = async (id: string) => (isQuick && devices.get(id)?.wasFound === true ? id : this.find(id));
    // If the pool does not answer, the device still exists.
    const found = await Promise.all(ids.map((id) => find(id).catch(() => id)));
    return ids.filter((_id, index) => found[index] !== null);
  }

  #devices(): Promise<Map<string, KnownDevice>> {
    this.#all ??= this.#findAll().catch((reason: unknown) => {
      // The next call searches again.
      this.#all = null;
      throw reason;
    });
    return this.#all;
  }

  async add({ pool, volumeId }: DeviceSpec, device: string): Promise<void> {
    const { sequence } = inspect(device);
    const file = (await this.#mounter.fileOf(device).catch(() => undefined))?.identity;
    (await this.#devices()).set(volumeId, { device, sequence, file, pool });
  }

  /** Called after the device is gone. */
  async release(volumeId: string): Promise<void> {
    const devices = await this.#devices();
    const { pool, file } = devices.get(volumeId) ?? {};
    if (pool === undefined) return;
    await probePool(this.#paths, pool);
    // A file that is gone or has failed must not keep the volume attached.
    if (file !== undefined)
      await renewTime({ paths: this.#paths, mounter: this.#mounter }, { pool, volumeId }, file).catch(
        () => undefined,
      );
    await releaseFile(this.#paths, { pool, volumeId }, file);
    devices.delete(volumeId);
  }

  async #findAll(): Promise<Map<string, KnownDevice>> {
    const names = (await readdir(BLOCK_DEVICES)).filter((name) => name.startsWith('loop'));
    const found = names.map(async (name): Promise<[string, KnownDevice][]> => {
      const device = `/dev/${name}`;
      const { backing, sequence } = inspect(device);
      const { volumeId, identity: file } = await this.#identify(device, backing);
      return volumeId === undefined ? [] : [[volumeId, { device, sequence, file, pool: undefined }]];
    });
    return new Map((await Promise.all(found)).flat());
  }

  /**
   * The device must name the volume. An equal sequence number alone is enough only if the device reports no
   * file, as on a dead disk.
   */
  async #isSameDevice({ device, sequence }: KnownDevice, now: Inspected, volumeId: string): Promise<boolean> {
    if (now.backing === '' || now.sequence !== sequence) return false;
    if (sequence !== '' && volumeOf(now.backing) === volumeId) return true;
    const found = await this.#identify(device, now.backing);
    const isSilent = found.volumeId === undefined && found.identity === undefined;
    return found.volumeId === volumeId || (isSilent && sequence !== '');
  }

  /** Returns no volume for devices of other programs. */
  async #identify(
    device: string,
    backing: string,
  ): Promise<{ readonly volumeId?: string | undefined; readonly identity?: string }> {
    if (backing === '') return {};
    const file = await this.#mounter.fileOf(device).catch(() => undefined);
    return { ...file, volumeId: file?.volumeId ?? volumeOf(backing) };
  }
}

async function makeDevice(
  ctx: Ctx,
  { mounter, paths }: DirectAccessOptions,
  { pool, volume, volumeId, sizeBytes, sectorBytes }: DeviceSpec,
): Promise<OpenDevice> {
  const hostFile = backingFile(paths, { pool, volumeId });
  await probePool(paths, pool);
  const file = await holdFile(paths, { pool, volumeId });
  return mounter.attach(ctx, file, sizeBytes, sectorBytes).catch((reason: unknown) => {
    throw explainFailure(reason, volume, hostFile);
  });
}

/** Adds the remedy to an error of the mounter, and the path that the file has on the host. */
function explainFailure(reason: unknown, volume: string, hostFile: string): AppError {
  const failure = AppError.from(reason);
  if (failure.code === 'in_use')
    return new AppError(
      'in_use',
      `cannot attach volume ${volume}: the container that serves it, or another program, still uses its backing file ${hostFile}. Try again in a moment. If the error stays, find the program with "fuser -v ${hostFile}", or the device with "losetup -j ${hostFile}", and stop using the file`,
    );
  if (!(failure instanceof CannotOpenError)) return failure;
  const { why } = failure;
  const remedy = reportsErrno(failure, 'EIO')
    ? ": its pool's file system has failed, and has to be repaired"
    : '';
  const text = `the volume's backing file ${hostFile} cannot be opened for writing: ${why}${remedy}`;
  return new AppError('unavailable', text, { cause: reason });
}

interface LoopState {
  /**
   * The path of the device's file. Empty for a free device, and for devices of other programs, even if
   * somebody has attached a volume's file to read it: only devices of the plugin have a size limit
   * (mounter.c).
   */
  readonly backing: string;
  readonly isCutOff: boolean;
}

interface Inspected extends LoopState {
  readonly sequence: string;
}

/** Reads again if the kernel has given the name to another device meanwhile. */
function inspect(device: string): Inspected {
  for (;;) {
    const sequence = sequenceOf(device);
    const { backing, isCutOff } = readLoopState(device);
    if (sequence === sequenceOf(device)) return { backing, isCutOff, sequence };
  }
}

/** @throws if the device cannot be checked: it must not count as free then */
function readLoopState(device: string): LoopState {
  const read = (name: string) => {
    try {
      return readAttribute(device, `loop/${name}`);
    } catch (reason) {
      if (GONE.has((reason as NodeJS.ErrnoException).code ?? '')) return '0';
      throw AppError.from(reason, 'unavailable', `cannot check ${device}`);
    }
  };
  const limit = Number(read('sizelimit'));
  const isOther = [0, GUARD_BYTES, ABANDONED_BYTES].includes(limit);
  return { backing: isOther ? '' : read('backing_file'), isCutOff: limit === CUT_OFF_BYTES };
}

/** Returns the volume ID in the path of a backing file, or undefined for any other path. */
function volumeOf(backing: string): string | undefined {
  const [, volumeId, name = ''] = BACKING.exec(backing) ?? [];
  return isBackingFile(name) ? volumeId : undefined;
}

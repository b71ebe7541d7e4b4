/**
 * The part of a convergence on a host that uses a volume: observes its device and its mount, and carries out
 * plan.ts.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { Device, AccessKind } from '../../dataplane/access/access.js';
import type { MountObservation } from '../../dataplane/file-systems/file-systems.js';
import { AppError, hasCode } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Executor, ConvergeOptions, ConvergeSituation } from '../converge/situation.js';
import { type WantedVolume, requirePlanned, deviceSpec } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { mustGrowMounted } from '../records/growth.js';
import { activeReplica, hasTarget, isStoredOn, optionsOf, replicaOf } from '../records/volume.js';
import { rethrowWithPoolProblem } from '../storing/data-problems.js';
import { explainTimeout } from '../volume-errors.js';
import { acquireDirectAttachment, acquireAttachment, attachDevice } from './attach.js';
import { DeadDeviceError, DeadDevices, devicesFile } from './dead-devices.js';
import { endCachedReads, detachByForce, fencePreviousUser } from './fencing.js';
import { growBeforeMount, growMounted, requirePoolForRepair } from './file-system-growth.js';
import type { UsingStep, ObservedUse } from './plan.js';

/** What the kernel and the initiator report about a volume. */
export interface UseFacts {
  readonly device: Device;
  /** The plugin's own mount; null: not mounted. */
  readonly mount: MountObservation | null;
}

/**
 * For the release of a direct attachment: at shutdown etcd has already stopped, and the engine waits for the
 * unmount.
 */
const RELEASE_MS = 1500;
/**
 * A stopping engine still answers, but it exits within this time, or within DRAIN_TIMEOUT plus EXIT_MS if
 * that is longer. So if a device has been unavailable for longer and the engine answers, the engine is not
 * stopping.
 */
const ABANDONED_MS = 150_000;
const EXIT_MS = 60_000;
/**
 * Longest time between the stop signals that a stopping engine sends to two containers. So if a volume's
 * container has stopped, and the initiator gets no stop signal within this time, the engine is not stopping.
 */
const RECHECK_MS = 40;

const ABSENT: Device = { kind: 'iscsi', state: 'absent', path: null, epoch: null, isFor: () => false };

/** Observes the device and the mount of a volume, and has one function for each step of using. */
export class Using {
  readonly deadDevices: DeadDevices;
  /** Is called with the name of a volume that has lost its mount at a path of the host. It must not throw. */
  onPathUnmounted: (volume: string, isDeviceStopping: boolean) => void = () => undefined;
  /** The IDs of the volumes whose last detach has found the device in use. A mount removes its entry. */
  readonly stillOpen = new Set<string>();
  readonly #deps: VolumeDeps;
  /** Volume id -> how its device was attached at the last observation. */
  readonly #accessKinds = new Map<string, AccessKind>();
  /**
   * Volume id -> since when its device is unavailable, by the monotonic clock. The entry is removed when the
   * device works, is gone, or is mounted.
   */
  readonly #unavailableSince = new Map<string, number>();

  readonly steps: Readonly<Record<UsingStep, Executor>> = {
    acquireAttachment: (ctx, { wanted, observed }) =>
      wanted.access === 'direct'
        ? acquireDirectAttachment(ctx, this.#deps, wanted, observed.target.released)
        : acquireAttachment(ctx, this.#deps, wanted.volume.name),
    fencePreviousUser: async (ctx, { wanted }) => {
      await this.#verifyShared(ctx, wanted.volume);
      await fencePreviousUser(ctx, this.#deps, wanted);
    },
    attachDevice: (ctx, { wanted }) => attachDevice(ctx, this.#deps, wanted),
    fenceDevice: (ctx, situation) => this.#fence(ctx, situation),
    formatIfBlank: (ctx, situation) => this.#formatIfBlank(ctx, situation),
    growBeforeMount: (ctx, situation) => growBeforeMount(ctx, this.#deps, situation),
    mountFileSystem: (ctx, situation) => this.#mount(ctx, situation),
    growMounted: (ctx, situation) => growMounted(ctx, this.#deps, situation),
    unmountFileSystem: (ctx, situation) => this.#unmount(ctx, situation),
    detachDevice: (ctx, { wanted }) => this.#detach(ctx, wanted.volume),
    releaseAttachment: (ctx, situation) => this.#releaseAttachment(ctx, situation),
  };

  constructor(deps: VolumeDeps) {
    const { paths, isDeviceInUse } = deps;
    this.#deps = deps;
    this.deadDevices = new DeadDevices(devicesFile(paths), isDeviceInUse);
  }

  /**
   * Asks for the device and the mount. A new volume has neither, because only ready volumes can be attached.
   */
  async observe(ctx: Ctx, { id, importedImage, status }: VolumeRecord): Promise<UseFacts> {
    const { access, fileSystems, paths } = this.#deps;
    if (status === 'creating') return { device: ABSENT, mount: null };
    const [device, mount] = await Promise.all([
      access.observe(ctx, id),
      fileSystems.observe(paths.mountpoint(id), importedImage !== undefined),
    ]);
    return { device, mount };
  }

  /** Compares the facts with the requested state. */
  async assess(
    ctx: Ctx,
    wanted: WantedVolume,
    { device, mount }: UseFacts,
    options: ConvergeOptions,
  ): Promise<ObservedUse> {
    const detachable = await this.#mayDetach(ctx, wanted, device, options.detachNow);
    if (device.state === 'absent') this.#accessKinds.delete(wanted.volume.id);
    else this.#accessKinds.set(wanted.volume.id, wanted.access);
    return {
      device: observedDevice(wanted, device),
      detachable,
      growsFileSystem: await this.#mayGrow(ctx, wanted, options),
      mount: mount && observedMount(mount, device.path),
    };
  }

  /**
   * A mounted file system grows in a container, so that needs the engine, and no call of the engine may wait
   * for it.
   */
  async #mayGrow(ctx: Ctx, { volume, mounted }: WantedVolume, options: ConvergeOptions): Promise<boolean> {
    const { engine, records } = this.#deps;
    const isDue = mounted && mustGrowMounted(volume) && options.inBackground === true;
    return isDue && records.current && engine.answers(ctx);
  }

  /** How the volume was attached to this host at the last observation; empty: not attached. */
  accessOf(volumeId: string): AccessKind | '' {
    return this.#accessKinds.get(volumeId) ?? '';
  }

  /**
   * A file system that the kernel made read-only or shut down stays so while containers use it: another mount
   * cannot repair it. Superseded devices are not rejected here, because the plan removes them.
   */
  rejectIfReadOnly({ wanted: { volume }, observed, options: { newMount } }: ConvergeSituation): void {
    if (observed.mount?.readOnly !== true || observed.device.superseded) return;
    if (this.#deps.counts.total(volume.id) <= (newMount === undefined ? 0 : 1)) return;
    throw new AppError(
      'unavailable',
      `the file system of volume ${volume.name} became read-only or shut down after an I/O error. Check whether pool ${activeReplica(volume).pool} is full, ` +
        'then stop all containers that use the volume: the next start checks the file system and mounts it again',
    );
  }

  /**
   * A direct device that was cut off keeps the lock of its file, so there is no new device while containers
   * use it.
   */
  async rejectIfCutOff({ wanted: { volume }, observed, options }: ConvergeSituation): Promise<void> {
    if (observed.device.isCutOff !== true) return;
    if (this.#deps.counts.total(volume.id) <= (options.newMount === undefined ? 0 : 1)) return;
    const problem = await this.deadDevices.problemOf(volume);
    if (problem !== null) throw new DeadDeviceError(problem.text, undefined);
  }

  /**
   * False while the engine seems to be starting or stopping. `detachNow`: the caller knows that the engine is
   * not stopping.
   */
  async #mayDetach(ctx: Ctx, wanted: WantedVolume, device: Device, detachNow?: boolean): Promise<boolean> {
    const { engine } = this.#deps;
    const { id } = wanted.volume;
    const isAbsent = device.state === 'absent';
    if (wanted.mounted || isAbsent) this.#unavailableSince.delete(id);
    if (wanted.mounted || (isAbsent && !wanted.isUsedHere)) return false;
    // A direct device may be detached even while the engine stops: attaching it again needs neither the
    // engine nor etcd.
    if (device.kind === 'direct' && !isAbsent) return true;
    if (isAbsent || detachNow === true) return engine.answers(ctx);
    return this.#isSettled(ctx, id, device);
  }

  async #isSettled(ctx: Ctx, volumeId: string, device: Device): Promise<boolean> {
    const { access, drainTimeoutMs, engine } = this.#deps;
    if (isRunning(device)) {
      this.#unavailableSince.delete(volumeId);
      await sleep(RECHECK_MS, ctx.signal);
      return isRunning(await access.observe(ctx, volumeId)) && engine.answers(ctx);
    }
    if (device.state === 'silent' && (await this.#wasRemoved(ctx, volumeId))) return true;
    const since = this.#unavailableSince.get(volumeId) ?? performance.now();
    this.#unavailableSince.set(volumeId, since);
    const graceMs = Math.max(drainTimeoutMs + EXIT_MS, ABANDONED_MS);
    return performance.now() - since > graceMs && engine.answers(ctx);
  }

  /**
   * A stopping engine does not remove containers. If the initiator's container is missing, a user or a detach
   * removed it.
   */
  async #wasRemoved(ctx: Ctx, volumeId: string): Promise<boolean> {
    const { access, engine } = this.#deps;
    // `answers` comes first, because a starting engine does not answer `isInitiatorRemoved`.
    return (await engine.answers(ctx)) && (await access.isInitiatorRemoved(ctx, volumeId).catch(() => false));
  }

  /**
   * Verifies the data in a shared pool before a new device gets it: it may be an old copy, or in the middle
   * of a rollback.
   */
  async #verifyShared(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const replica = replicaOf(volume);
    await unlessAborted(this.#deps.pools.of(replica.pool).verify(replica), ctx.signal).catch(
      (reason: unknown) => {
        throw explainTimeout(
          reason,
          `Ceph pool ${replica.pool} does not answer in time: run "docker openebs status"`,
        );
      },
    );
  }

  async #releaseAttachment(ctx: Ctx, { wanted: { volume }, observed }: ConvergeSituation): Promise<void> {
    const { records, fileGuard, node } = this.#deps;
    if (observed.target.sleep !== undefined && !observed.device.present)
      await fileGuard.removeSecondName(replicaOf(volume)).catch((err: unknown) => {
        ctx.log.debug({ volume: volume.name, err }, 'cannot remove the second name of the backing file');
      });
    await records.release(observed.target.released ? withDeadline(ctx, RELEASE_MS) : ctx, volume.id, node);
  }

  async #mount(ctx: Ctx, { wanted, device, options }: ConvergeSituation): Promise<void> {
    const { volume } = wanted;
    const { access, counts, fileSystems, paths, balloons } = this.#deps;
    this.stillOpen.delete(volume.id);
    const hasUsers = counts.total(volume.id) > (options.newMount === undefined ? 0 : 1);
    // A direct device lives as long as containers use it.
    if (wanted.access !== 'direct')
      this.deadDevices.noteMount(volume.id, requirePlanned(device, 'device'), hasUsers);
    const mounted = fileSystems.mount(ctx, {
      device: requirePlanned(device, 'device'),
      mountpoint: paths.mountpoint(volume.id),
      volume: optionsOf(volume),
      beforeRepair: () => requirePoolForRepair(ctx, this.#deps, volume),
    });
    await mounted.catch((reason: unknown) => this.deadDevices.explain(volume, reason));
    // A stopping container may have closed the device just before the mount, and another volume may have got
    // its name. From now on the mount keeps the device open. Devices of initiators need no check, because the
    // initiator keeps them open.
    if (wanted.access === 'direct' && (await access.observe(ctx, volume.id)).path !== device) {
      await fileSystems.unmount(ctx, paths.mountpoint(volume.id));
      const text = `the device of volume ${volume.name} has just been removed: try again`;
      throw new AppError('unavailable', text);
    }
    await balloons.mounted(ctx, volume).catch((err: unknown) => {
      ctx.log.warn({ volume: volume.name, err }, "cannot check the free space of the volume's pool");
    });
  }

  async #unmount(ctx: Ctx, { wanted, observed, device, mountedOn }: ConvergeSituation): Promise<void> {
    const { fileSystems, paths, pathList, pathMounter, balloons } = this.#deps;
    const atPath = pathList.all().find(({ id }) => id === wanted.volume.id);
    if (atPath) {
      await pathMounter.unbind(ctx, atPath.path);
      this.onPathUnmounted(atPath.volume, observed.device.draining);
    }
    // An incomplete mount is replaced too, for example after a restart of the plugin. Its device still works.
    const isOnFormerDevice = mountedOn !== null && device !== null && device !== mountedOn;
    if (wanted.mounted && isOnFormerDevice) this.deadDevices.note(wanted.volume.id, mountedOn);
    const hasNewDevice = wanted.access !== 'direct' && isOnFormerDevice;
    if (hasNewDevice) await endCachedReads(ctx, this.#deps, wanted.volume.id);
    await fileSystems.unmount(ctx, paths.mountpoint(wanted.volume.id));
    balloons.unmounted();
  }

  async #detach(ctx: Ctx, { id }: VolumeRecord): Promise<void> {
    this.stillOpen.delete(id);
    await this.#deps.access.detach(ctx, id).catch((reason: unknown) => {
      if (hasCode(reason, 'in_use')) this.stillOpen.add(id);
      throw reason;
    });
    this.deadDevices.noteDetach(id);
  }

  /**
   * Containers that still have the device mounted get I/O errors until they stop. Their later unmounts do
   * nothing.
   */
  async #fence(ctx: Ctx, { wanted, device, options }: ConvergeSituation): Promise<void> {
    const { volume } = wanted;
    const why = wanted.isUsedHere
      ? 'its last writes may be missing: another host took the volume over meanwhile, the host that stores it lost power, or somebody changed or mounted its backing file'
      : 'another host took the volume over';
    ctx.log.warn({ volume: volume.name }, `removing the device from this host because ${why}`);
    if (device !== null) this.deadDevices.note(volume.id, device, `was removed because ${why}`);
    await this.#deps.counts.clear(volume.id, options.newMount);
    // The device comes from `deadDevices`, because it is unknown here if an earlier attempt has already
    // stopped its initiator.
    await detachByForce(ctx, this.#deps, volume.id, this.deadDevices.fileSystemOf(volume));
  }

  /** Formats only if the record says unformatted and the device holds no file system. */
  async #formatIfBlank(ctx: Ctx, { wanted: { volume }, device }: ConvergeSituation): Promise<void> {
    const { fileSystems } = this.#deps;
    const blockDevice = requirePlanned(device, 'device');
    const found = await fileSystems.probe(ctx, blockDevice);
    if (found === null) {
      const making = fileSystems.make(ctx, blockDevice, optionsOf(volume));
      await making.catch((reason: unknown) => rethrowWithPoolProblem(this.#deps, volume, reason));
    } else if (found !== volume.fs) {
      throw new AppError(
        'conflict',
        `volume ${volume.name} is recorded as not formatted, but its disk already contains ${found}, so the plugin does not ` +
          'format it. The record and the data do not match: restore the one that is wrong from a backup',
      );
    }
    await this.#deps.records.change(ctx, volume, (record) => ({ ...record, formatted: true }));
  }
}

/**
 * Chooses how this host reaches the data. An existing device keeps its kind, because containers may have it
 * mounted.
 */
export function chooseAccess(
  { node, accessMode }: VolumeDeps,
  volume: VolumeRecord,
  device: Device,
): AccessKind {
  if (device.state !== 'absent') return device.kind;
  if (!hasTarget(volume)) return 'shared';
  const isHere = isStoredOn(volume, node);
  return isHere && accessMode === 'auto' && volume.access !== 'iscsi' ? 'direct' : 'iscsi';
}

function isRunning({ state }: Device): boolean {
  return !['absent', 'draining', 'silent'].includes(state);
}

function observedDevice(wanted: WantedVolume, device: Device): ObservedUse['device'] {
  const { volume, target, attachment, access } = wanted;
  const hasRecords = attachment !== null && (target !== null || access === 'shared');
  return {
    present: device.state !== 'absent',
    usable: hasRecords && device.isFor(deviceSpec(wanted)),
    draining: device.state === 'draining',
    superseded: device.epoch !== null && device.epoch < volume.epoch,
    isCutOff: device.kind === 'direct' && device.state === 'failed',
    ...laterEpochOf(volume, device),
  };
}

function laterEpochOf(volume: VolumeRecord, { kind, state, epoch }: Device): { laterEpoch?: number } {
  const isLater = kind === 'shared' && state === 'ready' && epoch !== null && epoch > volume.epoch;
  return isLater ? { laterEpoch: epoch } : {};
}

/**
 * A mount without its data directory is incomplete, and no container can use it. While the device is unknown,
 * the mount counts as current: the device may return. `readOnly` ignores a mount on a dead device, because
 * the next device may be writable.
 */
function observedMount(mount: MountObservation, device: string | null): ObservedUse['mount'] {
  return {
    current: mount.prepared && (device === null || mount.device === device),
    readOnly: mount.readOnly && mount.device === device,
  };
}

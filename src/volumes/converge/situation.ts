/** Collects the input of a volume's plan: its requested state and its observed state on this host. */
import type { Ctx } from '../../context.js';
import type { AccessKind, Device, DeviceSpec } from '../../dataplane/access/access.js';
import type { MountObservation } from '../../dataplane/file-systems/file-systems.js';
import type { TargetObservation, TargetSpec } from '../../dataplane/targets/targets.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { sleep } from '../../lib/sleep.js';
import type { AttachmentRecord, VolumeRecord } from '../../state/records.js';
import type { VolumeDeps } from '../deps.js';
import { replicaOf, isStoredOn, activeReplica, optionsOf } from '../records/volume.js';
import type { IdleTimes } from '../storing/idle-times.js';
import type { ObservedVolume, WantedVolume } from './plan.js';

export interface ConvergeSituation {
  readonly options: ConvergeOptions;
  readonly wanted: WantedVolume;
  readonly observed: ObservedVolume;
  /** Path of the block device; null: there is none. */
  readonly device: string | null;
  /** Identifies the data file that the device uses, if known. */
  readonly openFile: string | undefined;
  /** The device that the plugin's own mount uses; null: not mounted. */
  readonly mountedOn: string | null;
}

export interface ConvergeOptions {
  /** The mount id that the current mount call has just counted. */
  readonly newMount?: string;
  /** The caller knows that the engine is not stopping: the device may be detached if the engine's API answers. */
  readonly detachNow?: boolean;
  /** No caller waits, so a target is started even if direct access does not need it, and an idle one is stopped. */
  readonly inBackground?: boolean;
  /** Once it has aborted, no further step begins. Unlike the caller's signal, it lets the current step finish. */
  readonly until?: AbortSignal;
}

export function wantedOf(deps: VolumeDeps, name: string, access: AccessKind): WantedVolume | null {
  const { records, counts, node } = deps;
  const volume = records.volume(name);
  if (!volume) return null;
  return {
    volume,
    isStoredHere: isStoredOn(volume, node),
    isUsedHere: records.usedBy(volume) === node,
    target: records.target(volume.id),
    attachment: records.attachment(volume.id),
    access,
    mounted: counts.total(volume.id) > 0 || counts.expected.has(volume.id),
  };
}

/**
 * A stopping engine still answers, but it exits within this time, or within DRAIN_TIMEOUT plus EXIT_MS if that is longer. So if
 * a device has been unavailable for longer and the engine answers, the engine is not stopping.
 */
const ABANDONED_MS = 150_000;
const EXIT_MS = 60_000;
/**
 * Longest time between the stop signals that a stopping engine sends to two containers. So if a volume's container has stopped,
 * and the initiator gets no stop signal within this time, the engine is not stopping.
 */
const RECHECK_MS = 40;

const ABSENT: Device = { kind: 'iscsi', state: 'absent', path: null, epoch: null, isFor: () => false };

const NO_TARGET: TargetObservation = {
  ...{ present: false, generation: null, settings: new Map(), status: null, asleep: 'no' },
  ...{ backingBytes: null, lostAccount: null, lastAccount: '' },
};

export class Observer {
  readonly #deps: VolumeDeps;
  /** Volume id -> since when its device is unavailable, by the monotonic clock. Until it works, is gone, or is mounted. */
  readonly #unavailableSince = new Map<string, number>();

  readonly #idle: IdleTimes;

  constructor(deps: VolumeDeps, idle: IdleTimes) {
    this.#deps = deps;
    this.#idle = idle;
  }

  /** Null: there is no such volume. */
  async observe(ctx: Ctx, name: string, options: ConvergeOptions): Promise<ConvergeSituation | null> {
    const { store, targets, access, fileSystems, node, paths, records } = this.#deps;
    const volume = records.volume(name);
    if (!volume) return null;
    // Only ready volumes can be attached.
    const isNew = volume.status === 'creating';
    const isElsewhere = !isStoredOn(volume, node);
    // The record of the target can arrive later than that of the volume, because they have separate watches.
    if (isNew && !isElsewhere && records.target(volume.id) === null) await records.fetch(ctx, name);
    const [storedBytes, target, device, mount] = await Promise.all([
      isElsewhere ? null : store.sizeOf(replicaOf(volume)),
      isElsewhere ? NO_TARGET : targets.observe(ctx, replicaOf(volume)),
      isNew ? ABSENT : access.observe(ctx, volume.id),
      isNew ? null : fileSystems.observe(paths.mountpoint(volume.id)),
    ]);
    const wanted = wantedOf(this.#deps, name, accessOf(this.#deps, volume, device));
    if (!wanted) return null;
    return {
      options,
      wanted,
      device: device.path,
      openFile: device.file,
      mountedOn: mount?.device ?? null,
      observed: {
        hasBackingFile: hasBackingFile(volume, storedBytes),
        target: await this.#observedTarget(ctx, { wanted, target, options }),
        device: observedDevice(wanted, device),
        detachable: await this.#mayDetach(ctx, wanted, device, options.detachNow),
        mount: mount && observedMount(mount, device.path),
      },
    };
  }

  async #observedTarget(ctx: Ctx, seen: SeenTarget): Promise<ObservedVolume['target']> {
    const { targets, engine } = this.#deps;
    const { wanted, target, options } = seen;
    const mayRest = this.#mayRest(seen);
    const canRecreate = targets.canRecreate(target);
    const isBusy = options.inBackground !== true || target.status?.holding === 'yes';
    const isDue = mayRest && target.asleep !== 'yes' && !isBusy && (await engine.answers(ctx));
    return {
      present: target.present,
      upToDate: isTargetUpToDate(this.#deps, seen, mayRest),
      lostEpoch: lostEpochOf(wanted, target),
      released: targets.isReleased(target),
      canRecreate: canRecreate !== 'no' && (await engine.answers(ctx)) ? canRecreate : 'no',
      ...(mayRest && { sleep: isDue ? 'due' : 'allowed' }),
    };
  }

  /** Whether the target is asleep and may stay so, or has been idle for long enough. */
  #mayRest({ wanted, target }: SeenTarget): boolean {
    const { records, vsmIdleMs } = this.#deps;
    const { id } = wanted.volume;
    const isNeeded = needsTarget(wanted) || vsmIdleMs === Infinity;
    this.#idle.note(id, isNeeded ? 'needed' : target.asleep === 'no' || target.status ? 'idle' : 'asleep');
    // Cached records may lack an attachment.
    return !isNeeded && (target.asleep !== 'no' || (records.current && this.#idle.sleepsInMs(id) === 0));
  }

  /** False while the engine seems to be starting or stopping. `detachNow`: the caller knows that the engine is not stopping. */
  async #mayDetach(ctx: Ctx, wanted: WantedVolume, device: Device, detachNow?: boolean): Promise<boolean> {
    const { engine } = this.#deps;
    const { id } = wanted.volume;
    const isAbsent = device.state === 'absent';
    if (wanted.mounted || isAbsent) this.#unavailableSince.delete(id);
    if (wanted.mounted || (isAbsent && !wanted.isUsedHere)) return false;
    // A direct device may be detached even while the engine stops: attaching it again needs neither the engine nor etcd.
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
    const patienceMs = Math.max(drainTimeoutMs + EXIT_MS, ABANDONED_MS);
    return performance.now() - since > patienceMs && engine.answers(ctx);
  }

  /** A stopping engine does not remove containers. If the initiator's container is missing, a user or a detach removed it. */
  async #wasRemoved(ctx: Ctx, volumeId: string): Promise<boolean> {
    const { access, engine } = this.#deps;
    // `answers` comes first, because a starting engine does not answer `isInitiatorRemoved`.
    return (await engine.answers(ctx)) && (await access.isInitiatorRemoved(ctx, volumeId).catch(() => false));
  }
}

interface SeenTarget extends Pick<ConvergeSituation, 'wanted' | 'options'> {
  readonly target: TargetObservation;
}

/** Also true if this host cannot decide it, because it does not store the volume. */
function needsTarget({ volume, attachment, access, isStoredHere, isUsedHere }: WantedVolume): boolean {
  if (!isStoredHere || volume.status !== 'ready') return true;
  return attachment !== null && !(isUsedHere && access === 'direct');
}

function isRunning({ state }: Device): boolean {
  return !['absent', 'draining', 'silent'].includes(state);
}

function observedDevice(wanted: WantedVolume, device: Device): ObservedVolume['device'] {
  const { volume, target, attachment } = wanted;
  return {
    present: device.state !== 'absent',
    usable: target !== null && attachment !== null && device.isFor(deviceSpec(wanted)),
    draining: device.state === 'draining',
    superseded: device.epoch !== null && device.epoch < volume.epoch,
  };
}

/**
 * A mount without its data directory is incomplete, and no container can use it. While the device is unknown, the mount counts
 * as current: the device may return. `readOnly` ignores a mount on a dead device, because the next device may be writable.
 */
function observedMount(mount: MountObservation, device: string | null): ObservedVolume['mount'] {
  return {
    current: mount.prepared && (device === null || mount.device === device),
    readOnly: mount.readOnly && mount.device === device,
  };
}

/** An existing device keeps its kind of access: containers may have it mounted. */
function accessOf({ node, accessMode }: VolumeDeps, volume: VolumeRecord, device: Device): AccessKind {
  if (device.state !== 'absent') return device.kind;
  const isHere = isStoredOn(volume, node);
  return isHere && accessMode === 'auto' && volume.access !== 'iscsi' ? 'direct' : 'iscsi';
}

/** While a volume is being created, a data file of another size does not count: the plugin was killed while writing it. */
function hasBackingFile(volume: VolumeRecord, storedBytes: number | null): boolean {
  return volume.status === 'creating'
    ? storedBytes === activeReplica(volume).sizeBytes
    : storedBytes !== null;
}

/** The account is also lost if the target has admitted it, but does not know it any more: then this host is in an earlier state. */
function lostEpochOf(
  { isStoredHere, isUsedHere, attachment }: WantedVolume,
  { lostAccount, lastAccount }: TargetObservation,
): number | undefined {
  if (attachment === null) return undefined;
  const { chapUser, epoch, admitted } = attachment;
  const isServed = isStoredHere && !isUsedHere;
  const isForgotten = isServed && admitted === true && lastAccount !== null && lastAccount !== chapUser;
  return isForgotten || chapUser === lostAccount ? epoch : undefined;
}

function isTargetUpToDate(
  deps: VolumeDeps,
  { wanted, target, options }: SeenTarget,
  mayRest: boolean,
): boolean {
  const { targets } = deps;
  if (wanted.target === null || hasOutdatedAddress(deps, wanted.volume)) return false;
  const matches = targets.matches(targetSpec(wanted, wanted.attachment), target, mayRest);
  // The next container may use the data directly again, so a call does not wait for the target to start.
  const needNotRun = mayRest || (!options.inBackground && !needsTarget(wanted));
  if (needNotRun) return matches || (wanted.attachment === null && targets.isReleased(target));
  return matches && isAwake(target);
}

function isAwake({ status, asleep }: TargetObservation): boolean {
  return status !== null && asleep === 'no';
}

/** Whether TARGET_ADDRESS has changed. False while a host has the volume attached, because that host uses the old address. */
export function hasOutdatedAddress(
  { node, records, targetAddress }: VolumeDeps,
  volume: VolumeRecord,
): boolean {
  if (!isStoredOn(volume, node) || records.usedBy(volume) !== undefined) return false;
  return records.target(volume.id)?.address !== targetAddress;
}

export function targetSpec(
  { volume, target, access, isStoredHere, isUsedHere }: WantedVolume,
  attachment: AttachmentRecord | null,
): TargetSpec {
  const isLocal = attachment !== null && isStoredHere && isUsedHere;
  return {
    ...requirePlanned(target, 'target'),
    ...replicaOf(volume),
    admit: attachment,
    isDirect: access === 'direct' && isLocal,
    isLocal,
  };
}

export function deviceSpec({ volume, target, attachment, access }: WantedVolume): DeviceSpec {
  const { iqn, address, port } = requirePlanned(target, 'target');
  return {
    ...optionsOf(volume),
    kind: access,
    volume: volume.name,
    volumeId: volume.id,
    iqn,
    portal: hostPort(address, port),
    account: requirePlanned(attachment, 'attachment'),
  };
}

export function requirePlanned<T>(value: T | null, what: string): T {
  if (value !== null) return value;
  throw new AppError(
    'internal',
    `internal error: the plugin did not find the ${what} that it needs. Try again`,
  );
}

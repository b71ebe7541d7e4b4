/**
 * Brings one volume on this host to its requested state: observe, plan, execute, and repeat until the plan is empty.
 *
 * INVARIANTS
 * - One convergence per volume at a time: the caller holds the volume's lock.
 * - Every step can be repeated. After a crash, the next driver call, change of the records or timer continues the work.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { AccessKind } from '../../dataplane/access/access.js';
import { findFreePort } from '../../dataplane/targets/ports.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { VolumeRecord } from '../../state/records.js';
import type { VolumeDeps } from '../deps.js';
import { replicaOf, activeReplica, optionsOf, withActiveReplica } from '../records/volume.js';
import {
  acquireAttachment,
  acquireDirectAttachment,
  attachDevice,
  replaceAttachment,
  restoreAttachment,
} from '../using/attach.js';
import { DeadDevices } from '../using/dead-devices.js';
import { IdleTimes } from '../storing/idle-times.js';
import { type ConvergeStep, planSteps, type WantedVolume } from './plan.js';
import {
  deleteData,
  detachByForce,
  endCachedReads,
  rejectReplacedFile,
  rethrowWithPoolProblem,
} from '../storing/data-problems.js';
import {
  type ConvergeOptions,
  type ConvergeSituation,
  hasOutdatedAddress,
  Observer,
  requirePlanned,
  targetSpec,
  wantedOf,
} from './situation.js';

type Executors = Readonly<Record<ConvergeStep, (ctx: Ctx, situation: ConvergeSituation) => Promise<void>>>;

const MAX_ROUNDS = 20;
const PORT_ATTEMPTS = 5;
/** For the release of a direct attachment: at shutdown etcd has already stopped, and the engine waits for the unmount. */
const RELEASE_MS = 1500;

export class Converger {
  readonly deadDevices: DeadDevices;
  readonly idle: IdleTimes;
  readonly #deps: VolumeDeps;
  readonly #observer: Observer;
  /** Volume id -> how its device was attached at the last observation. */
  readonly #accessKinds = new Map<string, AccessKind>();
  readonly #execute: Executors;

  constructor(deps: VolumeDeps) {
    this.#deps = deps;
    this.deadDevices = new DeadDevices(
      deps.paths.view(path.join(deps.paths.run, 'devices.json')),
      deps.isDeviceInUse,
    );
    this.idle = new IdleTimes(deps.vsmIdleMs);
    this.#observer = new Observer(deps, this.idle);
    this.#execute = this.#createExecutors();
  }

  /** @throws what a step throws. Completed steps are not undone: the next convergence continues from there. */
  async converge(ctx: Ctx, name: string, options: ConvergeOptions = {}): Promise<void> {
    for (let round = 0; round < MAX_ROUNDS; round++) {
      const situation = await this.#observe(ctx, name, options);
      if (!situation) return;
      const isNew = situation.wanted.volume.status === 'creating';
      if (!isNew && (await this.#repairOrReject(ctx, situation))) continue;
      const steps = planSteps(situation.wanted, situation.observed);
      if (!(await this.#tryAll(ctx, steps, situation))) return;
      // Nobody uses a new volume yet, so nothing follows the steps of a create, unless another host has removed it meanwhile.
      if (steps.length === 0 || (isNew && this.#deps.records.isReady(situation.wanted.volume))) return;
    }
    return this.#rejectAsUnstable(name);
  }

  /** Returns true if the records were corrected. @throws if the volume cannot be used now */
  async #repairOrReject(ctx: Ctx, situation: ConvergeSituation): Promise<boolean> {
    const { options, observed, wanted, openFile } = situation;
    if (!observed.target.upToDate && (await restoreAttachment(ctx, this.#deps, wanted))) return true;
    this.#rejectIfReadOnly(situation);
    if (options.newMount !== undefined && observed.device.present)
      await rejectReplacedFile(this.#deps, wanted.volume, openFile);
    return false;
  }

  /** Returns false if the caller wants no more steps, or if a target did not fall asleep: its volume works all the same. */
  async #tryAll(ctx: Ctx, steps: readonly ConvergeStep[], situation: ConvergeSituation): Promise<boolean> {
    try {
      await this.#executeAll(ctx, steps, situation);
      return situation.options.until?.aborted !== true;
    } catch (err) {
      if (!steps.includes('sleepTarget')) throw err;
      ctx.log.info(
        { volume: situation.wanted.volume.name, err },
        'cannot put the VSM to sleep yet: retrying',
      );
      return false;
    }
  }

  async #executeAll(ctx: Ctx, steps: readonly ConvergeStep[], situation: ConvergeSituation): Promise<void> {
    const { volume, access } = situation.wanted;
    let { device } = situation;
    for (const step of steps) {
      if (situation.options.until?.aborted === true) return;
      ctx.log.debug({ volume: volume.name, step }, 'step');
      await failPoint(`before ${step}`);
      // The previous step may have changed the records.
      const wanted = wantedOf(this.#deps, volume.name, access) ?? situation.wanted;
      // Another volume has the name now.
      if (wanted.volume.id !== volume.id) return;
      await this.#execute[step](ctx, { ...situation, wanted, device });
      if (step === 'attachDevice') device = (await this.#deps.access.observe(ctx, volume.id)).path;
      await failPoint(`after ${step}`);
    }
  }

  /** For example because the pool is full, and btrfs becomes read-only again at every mount. */
  async #rejectAsUnstable(name: string): Promise<never> {
    const text = `volume ${name} is unstable: the plugin gave up after ${String(MAX_ROUNDS)} attempts to create, mount, unmount or remove it. Check the log of the plugin, then try again`;
    const failure = new AppError('internal', text);
    const volume = this.#deps.records.volume(name);
    if (volume) await rethrowWithPoolProblem(this.#deps, volume, failure);
    throw failure;
  }

  /** A device stops only after its last mount is gone, and a killed engine does not send the unmount. */
  async unmountStoppingDevice(ctx: Ctx, name: string): Promise<void> {
    const situation = await this.#observe(ctx, name, {});
    if (!situation?.observed.device.draining || !situation.observed.mount) return;
    ctx.log.info({ volume: name }, 'unmounting the file system because its device is stopping');
    await this.#unmount(ctx, situation);
  }

  async #observe(ctx: Ctx, name: string, options: ConvergeOptions): Promise<ConvergeSituation | null> {
    const situation = await this.#observer.observe(ctx, name, options);
    if (!situation) return null;
    const { wanted, observed } = situation;
    if (observed.device.present) this.#accessKinds.set(wanted.volume.id, wanted.access);
    else this.#accessKinds.delete(wanted.volume.id);
    return situation;
  }

  /** How the volume was attached to this host at the last observation; empty: not attached. */
  accessOf(volumeId: string): AccessKind | '' {
    return this.#accessKinds.get(volumeId) ?? '';
  }

  /**
   * A file system that the kernel made read-only or shut down stays so while containers use it: another mount cannot repair it.
   * Superseded devices are not rejected here, because the plan removes them.
   */
  #rejectIfReadOnly({ wanted: { volume }, observed, options: { newMount } }: ConvergeSituation): void {
    if (observed.mount?.readOnly !== true || observed.device.superseded) return;
    if (this.#deps.counts.total(volume.id) <= (newMount === undefined ? 0 : 1)) return;
    throw new AppError(
      'unavailable',
      `the file system of volume ${volume.name} became read-only or shut down after an I/O error. Check whether pool ${activeReplica(volume).pool} is full, ` +
        'then stop all containers that use the volume: the next start checks the file system and mounts it again',
    );
  }

  /** The steps of a plan (plan.ts). Each can be repeated. */
  #createExecutors(): Executors {
    const { records, store, targets, fileSystems, node } = this.#deps;
    return {
      createAndFormat: async (ctx, { wanted: { volume } }) => {
        this.#rejectIfTooManyVolumes(volume.name);
        if (records.isPoolUsed(node, activeReplica(volume).pool))
          await store.requirePool(activeReplica(volume).pool);
        const format = (file: string) => fileSystems.makeBeforeFirstMount(ctx, file, optionsOf(volume));
        const formatted = await store.create(ctx, replicaOf(volume), format);
        // An earlier attempt may have recorded a file system that was deleted with its file.
        if (formatted !== volume.formatted) await this.#recordFormatted(ctx, volume, formatted);
      },
      updateTarget: (ctx, situation) => this.#updateTarget(ctx, situation),
      recreateTarget: (ctx, { wanted }) => targets.recreate(ctx, targetSpec(wanted, wanted.attachment)),
      sleepTarget: (ctx, { wanted }) => targets.sleep(ctx, targetSpec(wanted, wanted.attachment)),
      markReady: async (ctx, { wanted }) => {
        await records.change(ctx, wanted.volume, (volume) =>
          volume.status === 'removing'
            ? volume
            : { ...withActiveReplica(volume, { state: 'ready' }), status: 'ready', failure: undefined },
        );
        this.idle.note(wanted.volume.id, 'idle');
      },
      acquireAttachment: (ctx, { wanted, observed }) =>
        wanted.access === 'direct'
          ? acquireDirectAttachment(ctx, this.#deps, wanted, observed.target.released)
          : acquireAttachment(ctx, this.#deps, wanted.volume.name),
      replaceAttachment: (ctx, situation) => replaceAttachment(ctx, records, situation),
      attachDevice: (ctx, { wanted }) => attachDevice(ctx, this.#deps, wanted),
      forfeitDevice: (ctx, situation) => this.#forfeit(ctx, situation),
      formatIfBlank: (ctx, situation) => this.#formatIfBlank(ctx, situation),
      mountFileSystem: (ctx, situation) => this.#mount(ctx, situation),
      unmountFileSystem: (ctx, situation) => this.#unmount(ctx, situation),
      detachDevice: (ctx, { wanted }) => this.#detach(ctx, wanted.volume),
      admitNobody: (ctx, situation) => this.#ensureTarget(ctx, situation, null),
      releaseAttachment: (ctx, situation) => this.#releaseAttachment(ctx, situation),
      removeTarget: (ctx, { wanted }) =>
        targets.remove(ctx, wanted.volume.id, activeReplica(wanted.volume).pool),
      deleteBacking: (ctx, { wanted: { volume } }) => deleteData(ctx, this.#deps, volume),
      deleteRecords: (ctx, { wanted }) => records.delete(ctx, wanted.volume),
    };
  }

  async #updateTarget(ctx: Ctx, situation: ConvergeSituation): Promise<void> {
    const { records, protection, targets, targetAddress: address } = this.#deps;
    const { wanted, observed, options } = situation;
    const spec = targetSpec(wanted, wanted.attachment);
    const admits = spec.admit !== null && !spec.isDirect;
    if (admits) await protection.rejectOtherDevice(spec, true);
    const needNotRun = observed.target.sleep !== undefined || (spec.isDirect && !options.inBackground);
    if (admits || !needNotRun) return this.#ensureTarget(ctx, situation);
    if (!hasOutdatedAddress(this.#deps, wanted.volume)) return targets.release(ctx, spec);
    await targets.release(ctx, { ...spec, address });
    await records.changeTarget(ctx, wanted.volume.id, { address });
  }

  async #releaseAttachment(ctx: Ctx, { wanted: { volume }, observed }: ConvergeSituation): Promise<void> {
    const { records, protection, node } = this.#deps;
    if (observed.target.sleep !== undefined && !observed.device.present)
      await protection.removeSecondName(replicaOf(volume)).catch((err: unknown) => {
        ctx.log.debug({ volume: volume.name, err }, 'cannot remove the second name of the data file');
      });
    await records.release(observed.target.released ? withDeadline(ctx, RELEASE_MS) : ctx, volume.id, node);
  }

  async #mount(ctx: Ctx, { wanted, device, options }: ConvergeSituation): Promise<void> {
    const { volume } = wanted;
    const { access, counts, fileSystems, paths, balloons } = this.#deps;
    const hasUsers = counts.total(volume.id) > (options.newMount === undefined ? 0 : 1);
    // A direct device lives as long as containers use it.
    if (wanted.access === 'iscsi')
      await this.deadDevices.noteMount(volume.id, requirePlanned(device, 'device'), hasUsers);
    const mounted = fileSystems.mount(ctx, {
      device: requirePlanned(device, 'device'),
      mountpoint: paths.mountpoint(volume.id),
      volume: optionsOf(volume),
    });
    await mounted.catch((reason: unknown) => this.deadDevices.explain(volume, reason));
    // A container that stops may have closed the device just before the mount, so that another volume could get its name. From now
    // on, the mount keeps the device. An initiator keeps it always.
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
    const { fileSystems, paths, balloons } = this.#deps;
    const hasFailed = wanted.mounted && observed.mount?.current === false;
    if (hasFailed && mountedOn !== null) await this.deadDevices.note(wanted.volume.id, mountedOn);
    const hasNewDevice = wanted.access === 'iscsi' && device !== null && device !== mountedOn;
    if (hasNewDevice) await endCachedReads(ctx, this.#deps, wanted.volume.id);
    await fileSystems.unmount(ctx, paths.mountpoint(wanted.volume.id));
    balloons.unmounted();
  }

  async #detach(ctx: Ctx, { id }: VolumeRecord): Promise<void> {
    await this.#deps.access.detach(ctx, id);
    this.deadDevices.noteDetach(id);
  }

  /** Containers that still have the device mounted get I/O errors until they stop. Their later unmounts do nothing. */
  async #forfeit(ctx: Ctx, { wanted, device, options }: ConvergeSituation): Promise<void> {
    const { volume } = wanted;
    const why = wanted.isUsedHere
      ? 'its last writes may be missing: another host took the volume over meanwhile, the host that stores it lost power, or somebody changed or mounted its data file'
      : 'another host took the volume over';
    ctx.log.warn({ volume: volume.name }, `removing the device from this host because ${why}`);
    if (device !== null) await this.deadDevices.note(volume.id, device, `was removed because ${why}`);
    await this.#deps.counts.clear(volume.id, options.newMount);
    // From the note, because the device is unknown if an earlier attempt has already stopped its initiator.
    await detachByForce(ctx, this.#deps, volume.id, this.deadDevices.fileSystemOf(volume));
  }

  /** Retries with other ports: another process may have taken the port while the target did not run. */
  async #ensureTarget(
    ctx: Ctx,
    { wanted: { volume, access }, observed }: ConvergeSituation,
    admit?: null,
  ): Promise<void> {
    const { records, targets, targetAddress: address } = this.#deps;
    for (let attempt = 1; ; attempt++) {
      if (hasOutdatedAddress(this.#deps, volume)) await records.changeTarget(ctx, volume.id, { address });
      await this.#moveIntoPortRange(ctx, volume);
      const wanted = requirePlanned(wantedOf(this.#deps, volume.name, access), 'volume');
      const spec = targetSpec(wanted, admit === null ? null : wanted.attachment);
      try {
        await targets.ensure(ctx, spec);
        return;
      } catch (reason) {
        // The target does not know the file's path on the host.
        await rejectReplacedFile(this.#deps, volume);
        if (attempt === PORT_ATTEMPTS || !hasCode(reason, 'conflict')) throw reason;
        // The port must not change while an initiator uses it: the initiator reconnects to the same port.
        if (observed.mount !== null || (await this.#mayBeLoggedIn(ctx, wanted))) throw reason;
        await this.#changePort(ctx, wanted, reason);
      }
    }
  }

  /** False if the target has certainly never admitted the attachment of another host, for example because it was asleep. */
  async #mayBeLoggedIn(ctx: Ctx, { volume, attachment, isUsedHere }: WantedVolume): Promise<boolean> {
    if (attachment === null || isUsedHere) return false;
    const { lastAccount } = await this.#deps.targets.observe(ctx, replicaOf(volume));
    return attachment.admitted === true || lastAccount === null || lastAccount === attachment.chapUser;
  }

  /** Limits the resources that users can take from the host: each volume may need a container. @throws `no_space` */
  #rejectIfTooManyVolumes(name: string): void {
    const { records, node, maxVolumes } = this.#deps;
    const others = records.targetsOn(node).length - 1;
    if (others < maxVolumes) return;
    throw new AppError(
      'no_space',
      `volume ${name} cannot be created: host ${records.nodeName(node)} stores ${String(others)} volumes, and its setting MAX_VOLUMES is ` +
        `${String(maxVolumes)}. Remove volumes or raise MAX_VOLUMES`,
    );
  }

  /** For a new volume another host may have chosen a port outside this host's TARGET_PORTS. */
  async #moveIntoPortRange(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { records, targetPorts: ports } = this.#deps;
    const target = records.target(volume.id);
    if (volume.status !== 'creating' || !target || (target.port >= ports.first && target.port <= ports.last))
      return;
    await records.changeTarget(ctx, volume.id, { port: await this.#findPort(target.address) });
  }

  async #changePort(ctx: Ctx, { volume, target }: WantedVolume, err: unknown): Promise<void> {
    const port = await this.#findPort(requirePlanned(target, 'target').address);
    ctx.log.warn({ volume: volume.name, port, err }, 'moving the target to another port: its port is in use');
    await this.#deps.records.changeTarget(ctx, volume.id, { port });
  }

  #findPort(address: string): Promise<number> {
    const { records, targetPorts, node } = this.#deps;
    return findFreePort(address, targetPorts, records.portsOn(node));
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
    await this.#recordFormatted(ctx, volume);
  }

  #recordFormatted(ctx: Ctx, volume: VolumeRecord, formatted = true): Promise<void> {
    return this.#deps.records.change(ctx, volume, (record) => ({ ...record, formatted }));
  }
}

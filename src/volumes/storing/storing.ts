/**
 * The part of a convergence on the host that stores a volume: observes its replica and its target, and
 * carries out plan.ts.
 */
import type { Ctx } from '../../context.js';
import { PortTakenError } from '../../dataplane/roles/role-client.js';
import { findFreePort } from '../../dataplane/vsm/ports.js';
import type { TargetObservation } from '../../dataplane/vsm/targets.js';
import { AppError } from '../../errors.js';
import { untilAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Executor, ConvergeOptions, ConvergeSituation } from '../converge/situation.js';
import {
  targetSpec,
  type WantedVolume,
  hasOutdatedAddress,
  requirePlanned,
  wantedOf,
} from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { isInCutover } from '../records/moving.js';
import {
  activeReplica,
  hasTarget,
  isControlledBy,
  isHeldExclusively,
  isRestoring,
  isShared,
  optionsOf,
  poolOf,
  replicaOf,
  replicaOn,
  withActiveReplica,
} from '../records/volume.js';
import { replaceAttachment } from './admissions.js';
import { acceptReplica } from './cutover.js';
import { rejectReplacedFile } from './data-problems.js';
import { IdleTimes } from './idle-times.js';
import type { StoringStep, ObservedStorage } from './plan.js';
import { growReplica, neededBytes } from './replica-growth.js';

/** What the pool and the target report about a volume. */
export interface StorageFacts {
  /** Null: the pool has no data of the volume. */
  readonly storedBytes: number | null;
  readonly isInTrash: boolean;
  readonly target: TargetObservation;
}

const PORT_ATTEMPTS = 5;

const NO_TARGET: TargetObservation = {
  present: false,
  specHash: null,
  settings: new Map(),
  status: null,
  asleep: 'no',
  backingBytes: null,
  lostAccount: null,
  lastAccount: '',
};

/** Observes the replicas and targets of this host, and carries out the steps for them. */
export class Storing {
  readonly idle: IdleTimes;
  readonly #deps: VolumeDeps;

  readonly steps: Readonly<Record<StoringStep, Executor>> = {
    createReplica: (ctx, { wanted }) => this.#createReplica(ctx, wanted.volume),
    growReplica: (ctx, { wanted }) => growReplica(ctx, this.#deps, wanted.volume),
    updateTarget: (ctx, situation) => this.#updateTarget(ctx, situation),
    createTargetAsleep: (ctx, situation) => this.#createTargetAsleep(ctx, situation),
    recreateTarget: (ctx, { wanted }) => this.#recreateTarget(ctx, wanted),
    sleepTarget: (ctx, { wanted }) => this.#deps.targets.sleep(ctx, targetSpec(wanted, wanted.attachment)),
    markReady: (ctx, { wanted }) => this.#markReady(ctx, wanted.volume),
    replaceAttachment: (ctx, situation) => replaceAttachment(ctx, this.#deps.records, situation),
    admitNobody: (ctx, situation) => this.#ensureTarget(ctx, situation, null),
    removeTarget: (ctx, { wanted: { volume } }) =>
      this.#deps.targets.remove(ctx, volume.id, activeReplica(volume).pool),
    removeFormerTarget: (ctx, { wanted: { volume } }) =>
      this.#deps.targets.remove(ctx, volume.id, replicaOn(volume, this.#deps.node)?.pool),
    trashReplica: (ctx, { wanted }) => this.#trashReplica(ctx, wanted.volume),
    trashRecords: (ctx, { wanted }) => this.#deps.trash.record(ctx, wanted.volume),
    restoreReplica: (ctx, { wanted }) => this.#restoreReplica(ctx, wanted.volume),
    acceptReplica: (ctx, { wanted }) => acceptReplica(ctx, this.#deps, wanted.volume),
    deleteReplica: (ctx, { wanted }) => this.#deleteReplica(ctx, wanted.volume),
    deleteRecords: (ctx, { wanted }) => this.#deps.records.delete(ctx, wanted.volume),
  };

  constructor(deps: VolumeDeps) {
    this.#deps = deps;
    this.idle = new IdleTimes(deps.vsmIdleMs);
  }

  /** Asks the pool and the target. On a host that does not run the storing plan, there is nothing to ask. */
  async observe(ctx: Ctx, volume: VolumeRecord, options: ConvergeOptions): Promise<StorageFacts> {
    const { node, pools, records, targets } = this.#deps;
    if (!isControlledBy(volume, node)) return { storedBytes: null, isInTrash: false, target: NO_TARGET };
    if (isShared(volume)) return this.#observeSharedPool(ctx, volume, options);
    // The record of the target can arrive later than that of the volume, because they have separate watches.
    if ((volume.status === 'creating' || isRestoring(volume)) && records.target(volume.id) === null)
      await records.fetch(ctx, volume.name);
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    const [storedBytes, target] = await Promise.all([pool.sizeOf(replica), targets.observe(ctx, replica)]);
    const deleted = storedBytes === null || isRestoring(volume) ? await pool.findInTrash(replica) : null;
    return { storedBytes, isInTrash: deleted?.hasData === true, target };
  }

  /**
   * Reads the records again before data is created, moved or deleted: another host may have become the
   * controller.
   */
  async #observeSharedPool(ctx: Ctx, volume: VolumeRecord, options: ConvergeOptions): Promise<StorageFacts> {
    const { pools, records } = this.#deps;
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    const isSettled = volume.status === 'ready' && !isRestoring(volume);
    const isInPlace = isSettled && !isInCutover(volume);
    // The steps of using must not wait for the pool: each request is slow, and a pool that is down must not
    // prevent a detach.
    const assumed = { storedBytes: replica.sizeBytes, isInTrash: false, target: NO_TARGET };
    if (isInPlace && (options.inBackground !== true || records.usedBy(volume) !== undefined)) return assumed;
    const storedBytes = await untilAborted(() => pool.sizeOf(replica), isInPlace ? options.urged : undefined);
    if (storedBytes === undefined) return assumed;
    const isInTrash = storedBytes === null && (await pool.findInTrash(replica))?.hasData === true;
    if (!isSettled || isInTrash) await records.fetch(ctx, volume.name);
    return { storedBytes, isInTrash, target: NO_TARGET };
  }

  /** Compares the facts with the requested state. Also notes whether the target is idle. */
  async assess(
    ctx: Ctx,
    wanted: WantedVolume,
    facts: StorageFacts,
    options: ConvergeOptions,
  ): Promise<ObservedStorage> {
    const { volume } = wanted;
    const mayGrow = options.inBackground === true && this.#deps.records.current && !isHeldExclusively(volume);
    return {
      hasData: hasData(volume, facts.storedBytes),
      isInTrash: facts.isInTrash && this.#deps.records.current,
      hasTrash: (volume.keepMs ?? this.#deps.trashKeepMs) > 0,
      hasSleep: this.#deps.vsmIdleMs !== Infinity,
      growsReplica: mayGrow && neededBytes(volume, facts.storedBytes) > activeReplica(volume).sizeBytes,
      hasFormerTarget: await this.#hasFormerTarget(ctx, wanted),
      target: await this.#observedTarget(ctx, { wanted, target: facts.target, options }),
    };
  }

  /**
   * Needs current records: according to cached ones, the replica may be inactive although it has become the
   * active one.
   */
  async #hasFormerTarget(ctx: Ctx, { volume, isStoredHere }: WantedVolume): Promise<boolean> {
    const { engine, node, records, targets } = this.#deps;
    const replica = replicaOn(volume, node);
    if (isStoredHere || replica === undefined || !records.current) return false;
    const { present } = await targets.observe(ctx, { pool: replica.pool, volumeId: volume.id });
    return present && engine.answers(ctx);
  }

  async #observedTarget(ctx: Ctx, seen: SeenTarget): Promise<ObservedStorage['target']> {
    const { engine, records, targets } = this.#deps;
    const { wanted, target, options } = seen;
    const mayRest = this.#maySleep(seen);
    const needsNewLabel = wanted.target?.isRenamed === true && wanted.isStoredHere && records.current;
    const canRecreate = needsNewLabel && wanted.attachment === null ? 'at once' : targets.canRecreate(target);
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
  #maySleep({ wanted, target }: SeenTarget): boolean {
    const { records, vsmIdleMs } = this.#deps;
    const { id } = wanted.volume;
    const isNeeded = needsTarget(wanted) || vsmIdleMs === Infinity;
    this.idle.note(id, isNeeded ? 'needed' : target.asleep === 'no' || target.status ? 'idle' : 'asleep');
    // Cached records may lack an attachment.
    return !isNeeded && (target.asleep !== 'no' || (records.current && this.idle.sleepsInMs(id) === 0));
  }

  async #createReplica(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { engine, fileSystems, node, pools, records, targets, trash } = this.#deps;
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    rejectIfTooManyVolumes(this.#deps, volume);
    if (hasTarget(volume) && (await engine.answers(ctx))) await targets.startKeeper(ctx);
    if (records.isPoolUsed(node, replica.pool)) await pool.requireData();
    const format = (file: string) => fileSystems.makeBeforeFirstMount(ctx, file, optionsOf(volume));
    const formatted = await trash.withHint(ctx, replica, () => pool.create(ctx, replica, format));
    // An earlier attempt may have recorded a file system that was deleted with its file.
    if (formatted !== volume.formatted) await records.change(ctx, volume, (now) => ({ ...now, formatted }));
  }

  async #createTargetAsleep(ctx: Ctx, situation: ConvergeSituation): Promise<void> {
    const { engine, targets } = this.#deps;
    const { volume, access } = situation.wanted;
    // Only a start waits for an engine that restarts.
    if (!(await engine.answers(ctx))) return this.#ensureTarget(ctx, situation);
    const wanted = await this.#withUsablePortal(ctx, volume, access);
    const spec = targetSpec(wanted, null);
    await targets.release(ctx, spec);
    await targets.sleep(ctx, spec);
    this.idle.note(volume.id, 'asleep');
  }

  async #recreateTarget(ctx: Ctx, wanted: WantedVolume): Promise<void> {
    const { records, targets } = this.#deps;
    await targets.recreate(ctx, targetSpec(wanted, wanted.attachment));
    if (wanted.target?.isRenamed) await records.changeTarget(ctx, wanted.volume.id, { isRenamed: undefined });
  }

  async #markReady(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    await this.#deps.records.change(ctx, volume, (now) =>
      now.status === 'removing'
        ? now
        : { ...withActiveReplica(now, { state: 'ready' }), status: 'ready', failure: undefined },
    );
    if (hasTarget(volume) && this.idle.isAsleep(volume.id) !== true) this.idle.note(volume.id, 'idle');
  }

  async #restoreReplica(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    if (isRestoring(volume)) rejectIfTooManyVolumes(this.#deps, volume);
    await this.#deps.trash.takeOut(ctx, replicaOf(volume));
    ctx.log.info({ volume: volume.name }, 'moved the data of the volume out of the trash');
  }

  async #trashReplica(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    await this.#markDeleting(ctx, volume);
    await this.#deps.trash.put(volume);
  }

  async #deleteReplica(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    await this.#markDeleting(ctx, volume);
    await poolOf(this.#deps.pools, volume).delete(replicaOf(volume));
  }

  /**
   * Another host may have requested the removal while the pool's disk is not mounted here. So missing data
   * counts as deleted only if the pool holds other data. The state `deleting` is recorded before the
   * deletion, and a retry only checks the disk: after a crash, the pool may be empty because the deletion had
   * succeeded.
   */
  async #markDeleting(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { pools, records } = this.#deps;
    const { pool, state } = activeReplica(volume);
    if (state === 'creating') return;
    if (state === 'deleting') return pools.of(pool).requireDisk();
    await pools.of(pool).requireData();
    await records.change(ctx, volume, (now) => withActiveReplica(now, { state: 'deleting' }));
  }

  async #updateTarget(ctx: Ctx, situation: ConvergeSituation): Promise<void> {
    const { records, fileGuard, targets, targetAddress: address } = this.#deps;
    const { wanted, observed, options } = situation;
    await this.#requireDataForNewTarget(situation);
    const spec = targetSpec(wanted, wanted.attachment);
    const admits = spec.admit !== null && !spec.isDirect;
    if (admits) await fileGuard.rejectOtherDevice(spec, true);
    const needNotRun = observed.target.sleep !== undefined || (spec.isDirect && !options.inBackground);
    if (admits || !needNotRun) return this.#ensureTarget(ctx, situation);
    if (!hasOutdatedAddress(this.#deps, wanted.volume)) return targets.release(ctx, spec);
    await targets.release(ctx, { ...spec, address });
    await records.changeTarget(ctx, wanted.volume.id, { address });
  }

  /**
   * Verifies the data before a new target is created, so that records from before a move do not create a
   * target on the old host.
   */
  async #requireDataForNewTarget({ wanted: { volume }, observed }: ConvergeSituation): Promise<void> {
    if (volume.status === 'ready' && !observed.hasData && !observed.target.present)
      await poolOf(this.#deps.pools, volume).verify(replicaOf(volume));
  }

  /** Retries with other ports: another process may have taken the port while the target did not run. */
  async #ensureTarget(
    ctx: Ctx,
    { wanted: { volume, access }, observed }: ConvergeSituation,
    admit?: null,
  ): Promise<void> {
    const { targets } = this.#deps;
    for (let attempt = 1; ; attempt++) {
      const wanted = await this.#withUsablePortal(ctx, volume, access);
      const spec = targetSpec(wanted, admit === null ? null : wanted.attachment);
      try {
        await targets.ensure(ctx, spec);
        return;
      } catch (reason) {
        // Reports a replaced file here, because the target does not know the file's path on the host.
        await rejectReplacedFile(this.#deps, volume);
        if (attempt === PORT_ATTEMPTS || !(reason instanceof PortTakenError)) throw reason;
        // The port must not change while an initiator uses it: the initiator reconnects to the same port.
        if (observed.mount !== null || (await this.#mayBeLoggedIn(ctx, wanted))) throw reason;
        await this.#changePort(ctx, wanted, reason);
      }
    }
  }

  /**
   * False if the target has certainly never admitted the attachment of another host, for example because it
   * was asleep.
   */
  async #mayBeLoggedIn(ctx: Ctx, { volume, attachment, isUsedHere }: WantedVolume): Promise<boolean> {
    if (attachment === null || isUsedHere) return false;
    const { lastAccount } = await this.#deps.targets.observe(ctx, replicaOf(volume));
    return attachment.admitted === true || lastAccount === null || lastAccount === attachment.chapUser;
  }

  /** Corrects the address and the port in the record of the target, and returns the requested state then. */
  async #withUsablePortal(
    ctx: Ctx,
    volume: VolumeRecord,
    access: WantedVolume['access'],
  ): Promise<WantedVolume> {
    const { records, targetAddress: address } = this.#deps;
    if (hasOutdatedAddress(this.#deps, volume)) await records.changeTarget(ctx, volume.id, { address });
    await this.#moveIntoPortRange(ctx, volume);
    return requirePlanned(wantedOf(this.#deps, volume.name, access), 'volume');
  }

  /** For a new volume another host may have chosen a port outside this host's TARGET_PORTS. */
  async #moveIntoPortRange(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { records, targetPorts: ports } = this.#deps;
    const target = records.target(volume.id);
    const isNew = volume.status === 'creating' || (isRestoring(volume) && !records.attachment(volume.id));
    if (!isNew || !target || (target.port >= ports.first && target.port <= ports.last)) return;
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
}

/**
 * Limits the resources that users can take from the host: each volume may need a container.
 * @throws `no_space`
 */
export function rejectIfTooManyVolumes(
  { records, node, maxVolumes }: Pick<VolumeDeps, 'records' | 'node' | 'maxVolumes'>,
  volume: VolumeRecord,
  action = isRestoring(volume) ? 'restored' : 'created',
): void {
  const others = records.targetsOn(node).filter(({ volumeId }) => volumeId !== volume.id).length;
  if (others < maxVolumes || !hasTarget(volume)) return;
  throw new AppError(
    'no_space',
    `volume ${volume.name} cannot be ${action}: host ${records.nodeName(node)} stores ` +
      `${String(others)} volumes, and its setting MAX_VOLUMES is ${String(maxVolumes)}. Remove volumes or raise MAX_VOLUMES`,
  );
}

interface SeenTarget extends Pick<ConvergeSituation, 'wanted' | 'options'> {
  readonly target: TargetObservation;
}

/** Also true if this host cannot decide it, because it does not store the volume. */
function needsTarget({ volume, attachment, access, isStoredHere, isUsedHere }: WantedVolume): boolean {
  if (!isStoredHere || volume.status !== 'ready' || isRestoring(volume)) return true;
  return attachment !== null && !(isUsedHere && access === 'direct');
}

/**
 * While a volume is being created, a backing file of another size does not count: the plugin was killed while
 * writing it.
 */
function hasData(volume: VolumeRecord, storedBytes: number | null): boolean {
  return volume.status === 'creating'
    ? storedBytes === activeReplica(volume).sizeBytes
    : storedBytes !== null;
}

/**
 * Returns the epoch of the attachment if its writes may be lost. That includes an account that the target has
 * admitted but no longer knows, which means that this host was restored to an earlier state.
 */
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
  if (!hasTarget(wanted.volume)) return true;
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

/**
 * Maintains this host's volumes between driver calls: applies changes of the records, and regularly checks
 * the volumes to which something has happened (converge/changes.ts).
 */
import { type Ctx, withDeadline } from '../../context.js';
import { actionName, routineActions, type StreamItem } from '../../docker/docker-event.js';
import { attempt } from '../../lib/attempt.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { yieldToUrgentCalls } from '../../lib/overload.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import { WorkQueue } from '../../lib/work-queue.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import {
  activeReplica,
  isControlledBy,
  isHeldByOperation,
  isRestoring,
  isShared,
  isStoredOn,
  replicaOn,
} from '../records/volume.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { BackingFileWatch } from './backing-file-watch.js';
import { isDuplicateNode } from '../volume-errors.js';
import {
  isAtRest,
  isGrowing,
  recordFailure,
  recordTarget,
  reportProblem,
  stopServing,
} from './check-steps.js';
import { stopHiddenWrites } from './hidden-writes.js';
import { removeLeftovers } from './leftovers.js';
import { correctCounts } from './recount.js';
import { isLeftToOperation, isUrgentAtStart, urgentAfter } from './urgency.js';

const UNMOUNT_MS = 2000;
/** This pause lets the engine finish what has caused an event, for example a restart of the container. */
const SOON_MS = 1000;
/** A stuck volume blocks only one of these slots, until its timeout. */
const RECONCILED_AT_ONCE = 4;
/** How long the regular check waits for the volumes of a shared pool. */
const SHARED_POOL_MS = 2000;

/** While the engine starts, only urgent volumes are handled (urgency.ts). */
type Which = 'all' | 'urgent';

/** Decides when each volume is checked, and runs that check under the volume's lock. */
export class Upkeep {
  readonly #deps: ConnectedDeps;
  readonly #files: BackingFileWatch;
  /** Checks each target when its idle time ends, so that it falls asleep then. `follow` creates it. */
  #idleTargets: WorkQueue | null = null;
  /** Checks volumes without waiting for the timer. Does nothing until `follow`. */
  #checkSoon: (names: readonly string[]) => void = () => undefined;
  /** Selects the settled volume that the next regular check includes. */
  #round = 0;
  /** Names of the shared pools whose regular check is in progress. */
  readonly #busyPools = new Set<string>();

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
    this.#files = new BackingFileWatch(deps);
  }

  /** Knows when something has last happened on this host. */
  get changes(): Pick<ConnectedDeps['work']['changes'], 'note' | 'noteAll' | 'quietMs'> {
    return this.#deps.work.changes;
  }

  /**
   * Applies the requested state of the volumes. If that fails for a volume, its Status shows why.
   * @param which `changed` leaves out settled volumes, except for one, round-robin, in case a change has gone
   * unnoticed. It also leaves out those of `isLeftToOperation`.
   */
  async reconcile(ctx: Ctx, which: Which | 'changed' = 'all'): Promise<void> {
    const { access, node, records, work } = this.#deps;
    const listDevices = async () => new Set(await access.list(which === 'changed'));
    const devices = await listDevices();
    const volumes = records.volumes();
    // The volumes that this host stores come first, because the check of another one may have to wait for its
    // host.
    const ordered = [true, false].flatMap((isHere) =>
      volumes.filter((volume) => isStoredOn(volume, node) === isHere),
    );
    work.changes.keepOnly(new Set(volumes.map(({ name }) => name)));
    const settled = ordered.filter(({ name }) => work.changes.isSettled(name));
    const sampled = settled[this.#round++ % settled.length];
    const canWait = async (volume: VolumeRecord) =>
      isLeftToOperation(this.#deps, volume) || (volume !== sampled && (await this.#isSettled(ctx, volume)));
    const sinceMs = performance.now();
    const check = async (volume: VolumeRecord) => {
      if (which === 'changed') await yieldToUrgentCalls(ctx.signal, sinceMs);
      if (ctx.signal.aborted || (which === 'changed' && (await canWait(volume)))) return;
      await this.#reconcileNamed(ctx, volume.name, devices, which === 'urgent' ? which : 'all');
    };
    const shared = Map.groupBy(ordered.filter(isShared), (volume) => activeReplica(volume).pool);
    await Promise.all([
      forEachConcurrently(
        ordered.filter((volume) => !isShared(volume)),
        RECONCILED_AT_ONCE,
        check,
      ),
      ...[...shared].map(([pool, ofPool]) => this.#checkSharedPool(ctx, pool, ofPool, check)),
    ]);
    // This comes last, because it waits for etcd. Mounts during the round can have added devices.
    if (which !== 'urgent') await removeLeftovers(ctx, this.#deps, await listDevices());
  }

  /**
   * A shared pool that does not answer must delay no other volumes. So its checks have their own slots, and
   * continue in the background.
   */
  async #checkSharedPool(
    ctx: Ctx,
    pool: string,
    volumes: readonly VolumeRecord[],
    check: (volume: VolumeRecord) => Promise<void>,
  ): Promise<void> {
    if (this.#busyPools.has(pool)) return;
    this.#busyPools.add(pool);
    const checks = forEachConcurrently(volumes, RECONCILED_AT_ONCE, check).finally(() =>
      this.#busyPools.delete(pool),
    );
    await unlessAborted(checks, withDeadline(ctx, SHARED_POOL_MS).signal).catch((err: unknown) => {
      ctx.log.debug({ pool, err }, 'the check of the volumes in the pool has not finished');
    });
  }

  /**
   * Returns true if nothing has happened to the volume. It asks the volume's running roles, because they can
   * fail without an event.
   */
  async #isSettled(ctx: Ctx, { id, name }: VolumeRecord): Promise<boolean> {
    const { sensors, work } = this.#deps;
    const fingerprint = work.changes.fingerprintOf(name);
    if (fingerprint === undefined || isDuplicateNode(this.#deps)) return false;
    return fingerprint === '' || fingerprint === (await sensors.fingerprintOf(ctx, id));
  }

  /**
   * Keeps the keeper running.
   * @throws if it does not start
   */
  async maintainKeeper(ctx: Ctx): Promise<void> {
    const { engine, isBeingTakenDown, targets } = this.#deps;
    if (!isBeingTakenDown() && (await engine.answers(ctx))) await targets.maintainKeeper(ctx);
  }

  /** Notes which volumes a Docker event may concern. */
  onEvent(item: StreamItem): void {
    this.#deps.stopping.onEvent(item);
    this.#deps.lateReleases.onEvent(item);
    this.#checkSoon(urgentAfter(item, this.#deps));
    const { changes } = this.#deps.work;
    if (item.kind === 'dropout') {
      if (item.dropout.reason !== 'renewed') changes.noteAll();
      return;
    }
    const { type, actorId, attributes } = item.event;
    if (type === 'volume') changes.note(actorId);
    // The label only triggers a check, so it need not be trusted. Unlike the name, it also finds a container
    // that was renamed.
    else if ('openebs.role' in attributes && !routineActions.includes(actionName(item.event)))
      changes.note(attributes['openebs.volume']);
  }

  /** Applies changes of the records at once, without waiting for the timer. */
  follow(ctx: Ctx, hasEngineStarted: () => boolean = () => true): void {
    this.#deps.trash.follow(ctx);
    this.#deps.adoption.follow(ctx);
    this.#deps.describer.follow(ctx);
    const check = (name: string) => this.#reconcileNamed(ctx, name, new Set(), 'all');
    // One at a time, so that many targets that fall asleep together delay no mounts.
    this.#idleTargets = createCheckQueue(ctx, check, 1);
    this.#followEvents(ctx, createCheckQueue(ctx, check));
    void this.#followCalls(ctx);
    this.#followRecords(ctx, hasEngineStarted);
  }

  /**
   * Each event has its own pause and its own slots, so that its check neither comes too early nor waits for
   * others.
   */
  #followEvents(ctx: Ctx, queue: WorkQueue): void {
    const check = (name: string) => {
      queue.add(name);
      return queue.untilIdle(name);
    };
    this.#checkSoon = (names) => {
      if (names.length === 0) return;
      void sleep(SOON_MS, ctx.signal).then(() => forEachConcurrently(names, RECONCILED_AT_ONCE, check));
    };
  }

  /** Another host may wait for any of these checks, so none waits for a slot. */
  #followRecords(ctx: Ctx, hasEngineStarted: () => boolean): void {
    const { records, access, work } = this.#deps;
    let devices = new Set<string>();
    const queue = createCheckQueue(ctx, (name) =>
      this.#reconcileNamed(ctx, name, devices, hasEngineStarted() ? 'all' : 'urgent'),
    );
    const reconcile = async (names: readonly string[]): Promise<void> => {
      if (names.length === 0) return;
      for (const name of names) {
        work.changes.note(name);
        void this.#files.guard(ctx, name);
      }
      devices = new Set(await access.list(true));
      for (const name of names) queue.add(name);
    };
    // No check follows this host's own removal of a record, and the next volume can have the same name.
    records.onOwnWrite(() => {
      for (const name of work.problems.keys())
        if (attempt(() => records.volume(name)) === null) work.forget(name);
    });
    records.onRequest((names) => {
      reconcile(names).catch((err: unknown) => {
        ctx.log.warn({ err }, 'cannot apply a change of the records now: retrying at the next regular check');
      });
    });
  }

  /**
   * Does what a driver call leaves to the background. A host is not notified of its own changes of the
   * records.
   */
  async #followCalls(ctx: Ctx): Promise<void> {
    const { records, work } = this.#deps;
    for await (const name of work.convergedByCalls(ctx.signal)) {
      work.changes.note(name);
      void this.#files.guard(ctx, name);
      const volume = attempt(() => records.volume(name));
      if (volume) this.#followVolume(volume);
      this.followGrowth(name);
    }
  }

  /**
   * Continues a growth of the volume soon. Call it after asking for one: a host is not notified of its own
   * changes of the records.
   */
  followGrowth(name: string): void {
    const volume = attempt(() => this.#deps.records.volume(name));
    if (!volume || !isGrowing(this.#deps, volume)) return;
    this.#deps.work.changes.note(name);
    this.#checkSoon([name]);
  }

  /** Returns true if containers use volumes on this host. */
  hasMounts(): boolean {
    return this.#deps.counts.volumes().length > 0;
  }

  /**
   * Unmounts the volumes of devices that are stopping (`draining`), because a device stops only after its
   * last unmount, and an engine that starts or stops waits for that. A timer calls this often.
   */
  async unmountStoppingDevices(ctx: Ctx): Promise<void> {
    const { records, counts, converger, work, node } = this.#deps;
    // An attached volume without a count is included, because counts can be lost while the volume is still
    // mounted.
    const isMounted = ({ id }: VolumeRecord) => counts.total(id) > 0 || records.holder(id) === node;
    // Only an initiator stops, and Docker's event about that unsettles its volume.
    const mayStop = ({ id, name }: VolumeRecord) =>
      !work.changes.isSettled(name) && converger.using.accessOf(id) !== 'direct';
    const mounted = records.volumes().filter((volume) => mayStop(volume) && isMounted(volume));
    await Promise.allSettled(
      mounted.map(({ name }) => {
        const limited = withDeadline(ctx, UNMOUNT_MS);
        return work.locks.run(limited, name, () => converger.unmountStoppingDevice(limited, name));
      }),
    );
  }

  /** Call it for each volume whose device was busy since the last measurement. */
  noteActivity(ctx: Ctx, name: string): void {
    this.changes.note(name);
    void this.#files.noteWrites(ctx, name);
  }

  /** Returns true if an initiator uses a target of this host. */
  isServing(): boolean {
    return this.#files.isServing;
  }

  /**
   * Looks for replaced backing files and pool images, and checks their volumes at once. A timer calls this
   * often.
   */
  async checkBackingFiles(ctx: Ctx): Promise<void> {
    void this.#deps.hiddenFiles.checkImages();
    await forEachConcurrently(await this.#files.check(), RECONCILED_AT_ONCE, ({ id, name }) =>
      this.#reconcileNamed(ctx, name, new Set([id]), 'all'),
    );
  }

  /**
   * Does not wait for a slot, because the volume's containers keep writing to the hidden file until its check
   * begins.
   */
  async #checkHidden(volumeId: string): Promise<void> {
    const { background, records } = this.#deps;
    const volume = records.volumesById().get(volumeId);
    if (volume) await this.#reconcileNamed(background, volume.name, new Set(), 'all');
  }

  /**
   * Watches the volume's files and the mounts over them, and sets the time at which its target falls asleep.
   */
  #followVolume(volume: VolumeRecord): void {
    const sleepsInMs = this.#deps.converger.storing.idle.sleepsInMs(volume.id);
    this.#idleTargets?.remove(volume.name);
    // If the idle time has already passed, something has prevented the sleep, and the regular check retries.
    // The extra 1 ms is there because a timer can fire early.
    if (sleepsInMs > 0 && sleepsInMs < Infinity) this.#idleTargets?.addAfter(volume.name, sleepsInMs + 1);
    void this.#files.watch(volume);
    const { hiddenFiles, node } = this.#deps;
    if (isStoredOn(volume, node)) hiddenFiles.watch((volumeId) => void this.#checkHidden(volumeId));
  }

  /**
   * Checks one volume if it concerns this host. Never throws: the volume's Status reports an unreadable
   * record.
   * @param devices IDs of the volumes that have a device here
   */
  async #reconcileNamed(ctx: Ctx, name: string, devices: ReadonlySet<string>, which: Which): Promise<void> {
    const { isBeingTakenDown, mountTimeoutMs, records, work } = this.#deps;
    try {
      const volume = records.volume(name);
      if (isBeingTakenDown()) return;
      if (!volume || !concernsThisHost(this.#deps, volume, devices)) {
        // Any remaining problem belongs to a removed volume or to an earlier mount. If a container waits for
        // the volume, the container's report has the error.
        work.problems.delete(name);
        return;
      }
      const isDuplicate = isDuplicateNode(this.#deps);
      if (!isDuplicate && which === 'urgent' && !isUrgentAtStart(this.#deps, volume)) return;
      await this.#maintainLocked(withDeadline(ctx, mountTimeoutMs), volume, isDuplicate);
    } catch (err) {
      ctx.log.debug({ volume: name, err }, 'cannot apply the requested state of the volume yet: retrying');
    }
  }

  async #maintainLocked(ctx: Ctx, volume: VolumeRecord, isDuplicate: boolean): Promise<void> {
    const { work } = this.#deps;
    const { name } = volume;
    const locked = work.locks.run(ctx, name, async () => {
      if (isDuplicate) await stopServing(ctx, this.#deps, volume);
      // A volume that is prepared for a container is mounted or released in a moment.
      else if (!work.isAboutToBeMounted(volume)) await this.#reconcileOne(ctx, name);
    });
    // The check ignores the signal while it waits for a disk that hangs, so this stops waiting for it.
    await unlessAborted(locked, ctx.signal);
  }

  async #reconcileOne(ctx: Ctx, name: string): Promise<void> {
    const { records, work } = this.#deps;
    const volume = records.volume(name);
    if (!volume) return;
    void this.#files.guard(ctx, name);
    await stopHiddenWrites(ctx, this.#deps, volume);
    const settle = await this.#beginCheck(ctx, volume);
    const users = await correctCounts(ctx, this.#deps, volume);
    if (users === 'unknown') return;
    try {
      await work.converge(ctx, name, { inBackground: true, urged: work.locks.urged(name) });
    } catch (reason) {
      await recordFailure(ctx, this.#deps, volume, reason);
      throw reason;
    } finally {
      this.#followVolume(volume);
    }
    if ((await this.#endCheck(ctx, volume)) && users === 'counted') settle();
  }

  /**
   * Reports the state of a volume after its convergence. Returns true if it needs no further check. It reads
   * the record again, because the convergence has followed each change of it, even a removal.
   */
  async #endCheck(ctx: Ctx, { id, name }: VolumeRecord): Promise<boolean> {
    const volume = this.#deps.records.volume(name);
    if (volume?.id !== id || isRestoring(volume)) {
      this.#deps.work.problems.delete(name);
      return false;
    }
    const isRecorded = await recordTarget(ctx, this.#deps, volume);
    const isHealthy = await reportProblem(ctx, this.#deps, volume);
    return isHealthy && isRecorded && !isGrowing(this.#deps, volume) && isAtRest(this.#deps, volume);
  }

  /**
   * Returns the function that settles the volume. That function does nothing if a later change could go
   * unnoticed.
   */
  async #beginCheck(ctx: Ctx, volume: VolumeRecord): Promise<() => void> {
    const settle = this.#deps.work.changes.beginCheck(volume.name);
    if (settle === null || !(await this.#files.watch(volume))) return () => undefined;
    const fingerprint = await this.#deps.sensors.fingerprintOf(ctx, volume.id);
    return () => {
      settle(fingerprint);
    };
  }
}

/**
 * The queue does not retry: a volume whose check has failed is not settled, so the regular check repeats it.
 */
function createCheckQueue(
  ctx: Ctx,
  check: (name: string) => Promise<void>,
  concurrency = Infinity,
): WorkQueue {
  return new WorkQueue(ctx, {
    what: 'check a volume',
    run: (name) => check(name).then(() => null),
    concurrency,
  });
}

function concernsThisHost(deps: ConnectedDeps, volume: VolumeRecord, devices: ReadonlySet<string>): boolean {
  const { records, counts, node, converger } = deps;
  if (devices.has(volume.id) || counts.total(volume.id) > 0 || converger.using.deadDevices.has(volume.id))
    return true;
  if (replicaOn(volume, node) !== undefined) return true;
  return isControlledBy(volume, node) || records.usedBy(volume) === node || isHeldByOperation(volume, node);
}

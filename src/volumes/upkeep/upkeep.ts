/**
 * Maintains this host's volumes between driver calls: applies changes of the records, and regularly checks the volumes to which
 * something has happened (converge/changes.ts).
 */
import { type Ctx, withDeadline } from '../../context.js';
import { actionName, routineActions, type StreamItem } from '../../docker/docker-event.js';
import { AppError } from '../../errors.js';
import { attempt } from '../../lib/attempt.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../state/records.js';
import { wantedOf, targetSpec, hasOutdatedAddress } from '../converge/wanted.js';
import { recordAdmission } from '../storing/admissions.js';
import { recordDirectAttachment } from '../using/attach.js';
import type { MountOrigin } from '../using/mount-counts.js';
import { findDataProblem } from '../storing/data-problems.js';
import { STALE_MOUNT_MS } from '../converge/volume-work.js';
import type { ServiceDeps } from '../service-deps.js';
import { mustGrowMounted, mustReplicaGrow } from '../records/growth.js';
import { isRestoring, isStoredOn, replicaOf, isHeldByOperation } from '../records/volume.js';
import { isDuplicateNode } from '../volume-errors.js';
import { BackingFileWatch } from '../storing/backing-file-watch.js';
import { removeLeftovers } from './leftovers.js';
import { pressingVolumes } from './pressing.js';
import { SleepTimers } from '../storing/sleep-timers.js';

const UNMOUNT_MS = 2000;
/** Lets the engine finish what has caused an event, for example a restart of the container. */
const SOON_MS = 1000;
/** Short, because a mount may wait for the volume's lock, and needs no etcd. */
const RECORD_MS = 1000;
/**
 * How long a device must be idle before the count of a mount without a container is removed. The engine copies an image's files
 * into a new volume before it lists the container. During that copy ext4 writes its journal every 5 s, and Linux writes other
 * changes after 30 s.
 */
const IDLE_MS: Readonly<Record<VolumeRecord['fs'], number>> = { ext4: 10_000, xfs: 40_000, btrfs: 40_000 };
/** A stuck volume blocks only one of these slots until its timeout. */
const RECONCILED_AT_ONCE = 4;

/** While the engine starts, only urgent volumes are handled (`#isUrgent`). */
type Which = 'all' | 'urgent';

/** Whether the mount counts match the containers. unknown: there is no count, and containers may use the volume. */
type Users = 'counted' | 'uncertain' | 'unknown';

export class Upkeep {
  readonly #deps: ServiceDeps;
  readonly #files: BackingFileWatch;
  /** Null until `follow`. */
  #sleepTimers: SleepTimers | null = null;
  /** Checks volumes without waiting for the timer. Does nothing until `follow`. */
  #checkSoon: (names: readonly string[]) => void = () => undefined;
  #passes = 0;
  /** Names of the volumes whose check waits for their lock. */
  readonly #waiting = new Set<string>();

  constructor(deps: ServiceDeps) {
    this.#deps = deps;
    this.#files = new BackingFileWatch(deps);
  }

  get changes(): Pick<ServiceDeps['work']['changes'], 'note' | 'noteAll' | 'quietMs'> {
    return this.#deps.work.changes;
  }

  /**
   * Called by the timer: applies the requested state of the volumes. The Status of a volume shows why that failed.
   * `changed`: leaves out settled volumes, except for one in turn, in case a change has gone unnoticed.
   */
  async reconcile(ctx: Ctx, which: Which | 'changed' = 'all'): Promise<void> {
    const { access, node, records, work } = this.#deps;
    const devices = new Set(await access.list(which === 'changed'));
    const volumes = records.volumes();
    // First those that this host stores: the others may wait for their host.
    const ordered = [true, false].flatMap((isHere) =>
      volumes.filter((volume) => isStoredOn(volume, node) === isHere),
    );
    work.changes.keepOnly(new Set(volumes.map(({ name }) => name)));
    const settled = ordered.filter(({ name }) => work.changes.isSettled(name));
    const inTurn = settled[this.#passes++ % settled.length];
    await forEachConcurrently(ordered, RECONCILED_AT_ONCE, async (volume) => {
      if (
        ctx.signal.aborted ||
        (which === 'changed' && volume !== inTurn && (await this.#isSettled(ctx, volume)))
      )
        return;
      await this.#reconcileNamed(ctx, volume.name, devices, which === 'urgent' ? which : 'all');
    });
    // Last, because it waits for etcd.
    if (which !== 'urgent') await removeLeftovers(ctx, this.#deps, devices);
  }

  /** A container can fail without an event, so this asks those of the volume that run. */
  async #isSettled(ctx: Ctx, { id, name }: VolumeRecord): Promise<boolean> {
    const { sensors, work } = this.#deps;
    const fingerprint = work.changes.fingerprintOf(name);
    if (fingerprint === undefined || isDuplicateNode(this.#deps)) return false;
    return fingerprint === '' || fingerprint === (await sensors.fingerprintOf(ctx, id));
  }

  /** @throws if the keeper does not start */
  async maintainKeeper(ctx: Ctx): Promise<void> {
    const { engine, isBeingTakenDown, targets } = this.#deps;
    if (isBeingTakenDown?.() !== true && (await engine.answers(ctx))) await targets.maintainKeeper(ctx);
  }

  /** Notes which volumes a Docker event may concern. */
  hear(item: StreamItem): void {
    this.#checkSoon(pressingVolumes(item, this.#deps));
    const { changes } = this.#deps.work;
    if (item.kind === 'gap') {
      if (item.gap.reason !== 'renewed') changes.noteAll();
      return;
    }
    const { type, actorId, attributes } = item.event;
    if (type === 'volume') changes.note(actorId);
    // The label is only a reason to look, so it also finds a container that was renamed.
    else if ('openebs.role' in attributes && !routineActions.includes(actionName(item.event)))
      changes.note(attributes['openebs.volume']);
  }

  /** Applies changes of the records at once, without waiting for the timer. */
  follow(ctx: Ctx, hasEngineStarted: () => boolean = () => true): void {
    const { records, access, work } = this.#deps;
    this.#deps.trash.follow(ctx);
    this.#sleepTimers = new SleepTimers(ctx.signal, (name) =>
      this.#reconcileNamed(ctx, name, new Set(), 'all'),
    );
    this.#checkSoon = (names) => {
      if (names.length === 0) return;
      const check = (name: string) => this.#reconcileNamed(ctx, name, new Set(), 'all');
      void sleep(SOON_MS, ctx.signal).then(() => forEachConcurrently(names, RECONCILED_AT_ONCE, check));
    };
    void this.#followCalls(ctx);
    const reconcile = async (names: readonly string[]): Promise<void> => {
      if (names.length === 0) return;
      for (const name of names) {
        work.changes.note(name);
        void this.#files.guard(ctx, name);
      }
      const devices = new Set(await access.list(true));
      const which = hasEngineStarted() ? 'all' : 'urgent';
      // One that waits for its turn sees this change too.
      const due = names.filter((name) => !this.#waiting.has(name));
      await Promise.all(due.map((name) => this.#reconcileNamed(ctx, name, devices, which)));
    };
    records.onChange((names) => {
      reconcile(names).catch((err: unknown) => {
        ctx.log.warn({ err }, 'cannot apply a change of the records now: retrying at the next regular check');
      });
    });
  }

  /** Does what a driver call leaves to the background. A host does not hear of its own changes of the records. */
  async #followCalls(ctx: Ctx): Promise<void> {
    const { records, work } = this.#deps;
    for await (const name of work.convergedByCalls(ctx.signal)) {
      void this.#files.guard(ctx, name);
      const volume = attempt(() => records.volume(name));
      if (volume) this.#followVolume(volume);
      this.followGrowth(name);
    }
  }

  /** Continues a growth of the volume soon. Call it after asking for one: a host does not hear of its own changes of the records. */
  followGrowth(name: string): void {
    const volume = attempt(() => this.#deps.records.volume(name));
    if (!volume || !this.#isGrowing(volume)) return;
    this.#deps.work.changes.note(name);
    this.#checkSoon([name]);
  }

  hasMounts(): boolean {
    return this.#deps.counts.volumes().length > 0;
  }

  /**
   * Unmounts the volumes of devices that are stopping (`draining`), because a device stops only after its last unmount, and an
   * engine that starts or stops waits for that. A timer calls this often.
   */
  async unmountStoppingDevices(ctx: Ctx): Promise<void> {
    const { records, counts, converger, work, node } = this.#deps;
    // Includes attached volumes without a count: counts can be lost while the volume is still mounted.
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

  /** Returns true if an initiator uses a target of this host. */
  isServing(): boolean {
    return this.#files.isServing;
  }

  /** Looks for replaced backing files, and checks their volumes at once. A timer calls this often. */
  async checkBackingFiles(ctx: Ctx): Promise<void> {
    await forEachConcurrently(await this.#files.check(), RECONCILED_AT_ONCE, ({ id, name }) =>
      this.#reconcileNamed(ctx, name, new Set([id]), 'all'),
    );
  }

  /** Watches the volume's files, and sets the time at which its target falls asleep. */
  #followVolume(volume: VolumeRecord): void {
    this.#sleepTimers?.set(volume.name, this.#deps.converger.storing.idle.sleepsInMs(volume.id));
    void this.#files.watch(volume);
  }

  /** `devices`: ids of the volumes that have a device here. Never throws: the volume's Status reports an unreadable record. */
  async #reconcileNamed(ctx: Ctx, name: string, devices: ReadonlySet<string>, which: Which): Promise<void> {
    const { isBeingTakenDown, mountTimeoutMs, records, work } = this.#deps;
    try {
      const volume = records.volume(name);
      if (isBeingTakenDown?.() === true || !volume) return;
      const isDuplicate = isDuplicateNode(this.#deps);
      if (!isDuplicate && which === 'urgent' && !this.#isUrgent(volume)) return;
      if (!devices.has(volume.id) && !this.#concernsThisHost(volume)) {
        // A failed mount of an earlier time. If a container waits for the volume, its report has the error.
        work.problems.delete(name);
        return;
      }
      await this.#inTurn(withDeadline(ctx, mountTimeoutMs), volume, isDuplicate);
    } catch (err) {
      ctx.log.debug({ volume: name, err }, 'cannot apply the requested state of the volume yet: retrying');
    }
  }

  async #inTurn(ctx: Ctx, volume: VolumeRecord, isDuplicate: boolean): Promise<void> {
    const { work } = this.#deps;
    const { name } = volume;
    this.#waiting.add(name);
    const turn = work.locks.run(ctx, name, async () => {
      this.#waiting.delete(name);
      if (isDuplicate) await this.#stopServing(ctx, volume);
      // Otherwise its mount or its release follows in a moment.
      else if (!work.isAboutToBeMounted(volume)) await this.#reconcileOne(ctx, name);
    });
    // A call to a disk that hangs ignores the signal.
    await unlessAborted(turn, ctx.signal).catch((reason: unknown) => {
      this.#waiting.delete(name);
      throw reason;
    });
  }

  /** For a copy of another host: it must not serve that host's volumes, because its data is outdated. */
  async #stopServing(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { name } = volume;
    const { targets } = this.#deps;
    const wanted = wantedOf(this.#deps, name, 'direct');
    if (wanted?.isStoredHere !== true) return;
    const target = await targets.observe(ctx, replicaOf(volume));
    if (!target.present || targets.isReleased(target) || target.settings.get('local') === 'yes') return;
    // Such a target closes the backing file, and needs no address: the other host may have it.
    await targets.release(ctx, { ...targetSpec(wanted, null), isDirect: true });
    ctx.log.warn({ volume: name }, 'no longer serving the volume: another host has the same node ID');
  }

  #concernsThisHost(volume: VolumeRecord): boolean {
    const { records, counts, node, converger } = this.#deps;
    if (counts.total(volume.id) > 0 || converger.using.deadDevices.has(volume.id)) return true;
    return isStoredOn(volume, node) || records.usedBy(volume) === node || isHeldByOperation(volume, node);
  }

  /**
   * Urgent volumes do not wait until the engine has started. No container on this host mounts them, but other hosts may wait:
   * the volume is attached elsewhere, its target has an outdated address, or an earlier process died while creating, restoring or removing
   * it. This host must finish such a create itself: the engine does not repeat it once Get returns the unfinished volume.
   *
   * Also volumes of this host that containers used when the plugin stopped: its new process has to mount them again before it
   * can give them space that has become free (balloons.ts).
   */
  #isUrgent(volume: VolumeRecord): boolean {
    const { records, node, counts } = this.#deps;
    if (counts.total(volume.id) > 0 && isStoredOn(volume, node)) return true;
    if (volume.status !== 'ready' || isRestoring(volume)) return true;
    return records.isAttachedElsewhere(volume.id, node) || hasOutdatedAddress(this.#deps, volume);
  }

  async #reconcileOne(ctx: Ctx, name: string): Promise<void> {
    const { records, work } = this.#deps;
    const volume = records.volume(name);
    if (!volume) return;
    void this.#files.guard(ctx, name);
    const settle = await this.#beginCheck(ctx, volume);
    const users = await this.#correctCounts(ctx, volume);
    if (users === 'unknown') return;
    try {
      await work.converge(ctx, name, { inBackground: true });
    } catch (reason) {
      if (volume.status === 'creating') await this.#recordFailure(ctx, volume, reason);
      throw reason;
    } finally {
      this.#followVolume(volume);
    }
    const isRecorded = await this.#recordTarget(ctx, volume);
    const isWell = await this.#reportProblem(ctx, volume);
    if (this.#isGrowing(volume)) return;
    if (isWell && isRecorded && users === 'counted' && this.#isAtRest(volume)) settle();
  }

  /** Returns true if there is none. */
  async #reportProblem(ctx: Ctx, volume: VolumeRecord): Promise<boolean> {
    const { converger, work } = this.#deps;
    const problem =
      (await findDataProblem(ctx, this.#deps, volume)) ??
      (await converger.using.deadDevices.problemOf(volume));
    if (problem === null) work.problems.delete(volume.name);
    else work.problems.set(volume.name, problem);
    return problem === null;
  }

  /** Returns the function that settles the volume. It does nothing if a later change could go unnoticed. */
  async #beginCheck(ctx: Ctx, volume: VolumeRecord): Promise<() => void> {
    const settle = this.#deps.work.changes.beginCheck(volume.name);
    if (settle === null || !(await this.#files.watch(volume))) return () => undefined;
    const fingerprint = await this.#deps.sensors.fingerprintOf(ctx, volume.id);
    return () => {
      settle(fingerprint);
    };
  }

  /** True if this host has a step of a growth left. */
  #isGrowing(volume: VolumeRecord): boolean {
    const { counts, node } = this.#deps;
    if (isStoredOn(volume, node) && mustReplicaGrow(volume)) return true;
    return (counts.total(volume.id) > 0 || isHeldByOperation(volume, node)) && mustGrowMounted(volume);
  }

  /** False while a step waits for the engine, for etcd or for time, and while the volume can change without notice. */
  #isAtRest({ id, status, provision }: VolumeRecord): boolean {
    const { converger, counts, node, records } = this.#deps;
    const attachment = records.attachment(id);
    const isMounted = counts.total(id) > 0;
    const isAttached = [
      attachment?.node === node && !records.isAssumed(id),
      converger.using.accessOf(id) !== '',
    ];
    if (isAttached.some((one) => one !== isMounted) || converger.storing.idle.sleepsInMs(id) === 0)
      return false;
    // Another host may discard blocks of a thick volume, or get another address.
    const isServed = records.isAttachedElsewhere(id, node);
    return (
      status === 'ready' && records.current && !(isServed && (provision === 'thick' || attachment?.onlyFrom))
    );
  }

  /** Tells the other hosts whom the target has admitted, and whether it is asleep. Returns false if that failed. */
  async #recordTarget(ctx: Ctx, volume: VolumeRecord): Promise<boolean> {
    const { converger, node, records } = this.#deps;
    try {
      await recordAdmission(ctx, this.#deps, volume);
      const [target, isAsleep] = [
        records.target(volume.id),
        converger.storing.idle.isAsleep(volume.id) === true,
      ];
      if (target?.node === node && (target.isAsleep === true) !== isAsleep)
        await records.changeTarget(withDeadline(ctx, RECORD_MS), volume.id, { isAsleep });
      return true;
    } catch (err) {
      ctx.log.debug(
        { volume: volume.name, err },
        'cannot record the state of the target in etcd yet: retrying',
      );
      return false;
    }
  }

  async #correctCounts(ctx: Ctx, volume: VolumeRecord): Promise<Users> {
    const { records, counts, node } = this.#deps;
    const { name } = volume;
    if (counts.total(volume.id) > 0) {
      await recordDirectAttachment(ctx, this.#deps, volume).catch((err: unknown) => {
        ctx.log.debug({ volume: name, err }, 'cannot record the attachment in etcd yet: retrying');
      });
    }
    // If another node has the volume attached, the counts on this host are stale, except for a direct device.
    if (!records.isAttachedElsewhere(volume.id, node)) return this.#recount(ctx, volume);
    if (counts.total(volume.id) > 0) {
      // A direct device has the lock of the backing file, so the other node cannot have written: this host keeps the volume.
      const { kind, state } = await this.#deps.access.observe(ctx, volume.id);
      if (kind !== 'direct' || state === 'absent') await counts.clear(volume.id);
    }
    return 'counted';
  }

  /** Writes the failure to the volume's record, so that the requesting host chooses another host. */
  async #recordFailure(ctx: Ctx, volume: VolumeRecord, reason: unknown): Promise<void> {
    const { code, message } = AppError.from(reason);
    if (code === 'canceled' || code === 'deadline_exceeded') return;
    const { records } = this.#deps;
    const known = records.volume(volume.name);
    // Does not write the same failure again, because each write triggers another attempt.
    if (known?.status !== 'creating' || known.failure === message) return;
    await records.change(ctx, volume, (now) =>
      now.status === 'creating' ? { ...now, failure: message } : now,
    );
  }

  /** Compares the mount counts with the engine's containers. Removes counts that have no container, and adds missing counts. */
  async #recount(ctx: Ctx, volume: VolumeRecord): Promise<Users> {
    const { records, counts, engine, node, work } = this.#deps;
    const isCounted = counts.total(volume.id) > 0;
    if (!isCounted && records.usedBy(volume) !== node) return 'counted';
    // Before the list: an engine that restarts after it may have containers that the list lacks.
    const origin = counts.originOf(volume.id);
    // Does not ask a starting engine: it answers only after it has mounted the volumes of its containers, and these mounts
    // would wait for the volume's lock, which the caller holds.
    const users = (await engine.answers(ctx))
      ? await engine.volumeUsers(ctx, volume.name).catch(() => null)
      : null;
    if (users === null) return isCounted ? 'uncertain' : 'unknown';
    if (users.length > 0) work.countHolders(volume, users.length);
    else if (isCounted && (await this.#isStale(ctx, volume, origin)))
      await work.clearStaleCounts(ctx, volume);
    return users.length === counts.total(volume.id) ? 'counted' : 'uncertain';
  }

  async #isStale(ctx: Ctx, { id, name, fs }: VolumeRecord, origin: MountOrigin): Promise<boolean> {
    const { access, use, work } = this.#deps;
    if (origin === 'container') return true;
    if (origin === 'this process' && work.quietMs(name) <= STALE_MOUNT_MS) return false;
    const { path } = await access.observe(ctx, id);
    const idleMs = path === null ? null : await use.howLong('idle', path);
    return idleMs === null || idleMs >= IDLE_MS[fs];
  }
}

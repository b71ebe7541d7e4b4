/** Maintains this host's volumes between driver calls: applies changes of the records, and checks all volumes regularly. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { eachOf } from '../../lib/each-of.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../state/records.js';
import { recordAdmission, recordDirectAttachment } from '../converge/attach.js';
import { findDataProblem, findReplacedFile } from '../converge/problems.js';
import { hasOutdatedAddress, targetSpec, wantedOf } from '../converge/situation.js';
import { STALE_MOUNT_MS } from '../converge/volume-work.js';
import type { ServiceDeps } from '../deps.js';
import { isCopyOfNode } from '../volume-errors.js';
import { removeOrphans } from './orphans.js';

const UNMOUNT_MS = 2000;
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

export class Upkeep {
  readonly #deps: ServiceDeps;
  #isCheckingFiles = false;
  /** Volume ID -> identity of its data file at the last check. */
  readonly #files = new Map<string, string>();

  constructor(deps: ServiceDeps) {
    this.#deps = deps;
  }

  /** Called by the timer: applies the requested state of all volumes. The Status of a volume shows why that failed. */
  async reconcile(ctx: Ctx, which: Which = 'all'): Promise<void> {
    const { access, node, records, work } = this.#deps;
    const devices = new Set(await access.list());
    const stored = new Set(records.targetsOn(node).map(({ volumeId }) => volumeId));
    const volumes = records.volumes();
    // First those that this host stores: the others may wait for their host.
    const ordered = [true, false].flatMap((isHere) => volumes.filter(({ id }) => stored.has(id) === isHere));
    await eachOf(ordered, RECONCILED_AT_ONCE, async ({ name }) => {
      if (!ctx.signal.aborted) await this.#reconcileNamed(ctx, name, devices, which);
    });
    // Not awaited: a container's start can wait for a volume on a host that is unavailable.
    void work.startWaitingContainers(ctx);
    // Last, because it waits for etcd.
    if (which === 'all') await removeOrphans(ctx, this.#deps, devices);
  }

  /** Applies changes of the records at once, without waiting for the timer. */
  follow(ctx: Ctx, hasEngineStarted: () => boolean = () => true): void {
    const { records, access } = this.#deps;
    const reconcile = async (names: readonly string[]): Promise<void> => {
      const devices = new Set(await access.list());
      const which = hasEngineStarted() ? 'all' : 'urgent';
      await Promise.all(names.map((name) => this.#reconcileNamed(ctx, name, devices, which)));
    };
    records.onChange((names) => {
      reconcile(names).catch((err: unknown) => {
        ctx.log.warn({ err }, 'cannot apply a change of the records now: retrying at the next regular check');
      });
    });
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
    const mounted = records.volumes().filter(({ id }) => counts.total(id) > 0 || records.holder(id) === node);
    await Promise.allSettled(
      mounted.map(({ name }) => {
        const limited = withDeadline(ctx, UNMOUNT_MS);
        return work.locks.run(limited, name, () => converger.unmountStoppingDevice(limited, name));
      }),
    );
  }

  /**
   * Reports a data file that somebody replaced while containers use it, long before the next regular check. A timer calls this
   * often. Does nothing while an earlier call still waits for a disk.
   */
  async checkDataFiles(ctx: Ctx): Promise<void> {
    if (this.#isCheckingFiles) return;
    this.#isCheckingFiles = true;
    await this.#checkDataFiles(ctx).finally(() => {
      this.#isCheckingFiles = false;
    });
  }

  async #checkDataFiles(ctx: Ctx): Promise<void> {
    const { records, work } = this.#deps;
    const endangered: VolumeRecord[] = [];
    for (const volume of records.volumes().filter(({ id }) => records.holder(id) !== undefined)) {
      const problem = await findReplacedFile(this.#deps, volume);
      // The regular check knows more: whether containers still use another file.
      if (problem !== null && !work.problems.has(volume.name)) work.problems.set(volume.name, problem);
      if ((await this.#hasOtherFile(volume)) || (await this.#isMountedTwice(volume))) endangered.push(volume);
    }
    // Another host must not go on with a former directory or disk, which the target still has, or with a file that is mounted here.
    await eachOf(endangered, RECONCILED_AT_ONCE, ({ id, name }) =>
      this.#reconcileNamed(ctx, name, new Set([id]), 'all'),
    );
  }

  async #hasOtherFile({ id, pool }: VolumeRecord): Promise<boolean> {
    if (this.#deps.records.readableTarget(id)?.node !== this.#deps.node) return false;
    const now = await this.#deps.targets.identify(pool, id).catch(() => null);
    const before = this.#files.get(id);
    if (now !== null) this.#files.set(id, now);
    return now !== null && before !== undefined && now !== before;
  }

  /** Whether somebody has mounted the data file here while another host uses the volume. */
  async #isMountedTwice({ id, pool }: VolumeRecord): Promise<boolean> {
    const { node, records, targets } = this.#deps;
    if (records.readableTarget(id)?.node !== node || records.holder(id) === node) return false;
    return targets.rejectOtherDevice({ pool, volumeId: id }).then(
      () => false,
      (reason: unknown) => hasCode(reason, 'conflict'),
    );
  }

  /** `devices`: ids of the volumes that have a device here. Never throws: the volume's Status reports an unreadable record. */
  async #reconcileNamed(ctx: Ctx, name: string, devices: ReadonlySet<string>, which: Which): Promise<void> {
    const { isBeingTakenDown, mountTimeoutMs, records, work } = this.#deps;
    try {
      const volume = records.volume(name);
      if (isBeingTakenDown?.() === true || !volume) return;
      const isCopy = isCopyOfNode(this.#deps);
      if (!isCopy && which === 'urgent' && !this.#isUrgent(volume)) return;
      if (!devices.has(volume.id) && !this.#concernsThisHost(volume)) {
        // A failed mount of an earlier time. Containers that wait for the volume start again without it.
        work.problems.delete(name);
        return;
      }
      const limited = withDeadline(ctx, mountTimeoutMs);
      const turn = work.locks.run(limited, name, () =>
        isCopy ? this.#stopServing(limited, volume) : this.#reconcileOne(limited, name),
      );
      // A call to a disk that hangs ignores the signal.
      await unlessAborted(turn, limited.signal);
    } catch (err) {
      ctx.log.debug({ volume: name, err }, 'cannot apply the requested state of the volume yet: retrying');
    }
  }

  /** For a copy of another host: it must not serve that host's volumes, because its data is outdated. */
  async #stopServing(ctx: Ctx, { id, name, pool }: VolumeRecord): Promise<void> {
    const { targets } = this.#deps;
    const wanted = wantedOf(this.#deps, name, 'direct');
    if (wanted?.isStoredHere !== true) return;
    const target = await targets.observe(ctx, pool, id);
    if (!target.present || targets.isReleased(target) || target.settings.get('local') === 'yes') return;
    // Such a target closes the data file, and needs no address: the other host may have it.
    await targets.release(ctx, { ...targetSpec(wanted, null), isDirect: true });
    ctx.log.warn({ volume: name }, 'no longer serving the volume: another host has the same node ID');
  }

  #concernsThisHost(volume: VolumeRecord): boolean {
    const { records, counts, node, converger } = this.#deps;
    if (counts.total(volume.id) > 0 || converger.deadDevices.has(volume.id)) return true;
    return records.storedOn(volume).includes(node) || records.usedBy(volume) === node;
  }

  /**
   * Urgent volumes do not wait until the engine has started. No container on this host mounts them, but other hosts may wait:
   * the volume is attached elsewhere, its target has an outdated address, or an earlier process died while creating or removing
   * it. This host must finish such a create itself: the engine does not repeat it once Get returns the unfinished volume.
   *
   * Also volumes of this host that containers used when the plugin stopped: its new process has to mount them again before it
   * can give them space that has become free (balloons.ts).
   */
  #isUrgent(volume: VolumeRecord): boolean {
    const { records, node, counts } = this.#deps;
    if (counts.total(volume.id) > 0 && records.storedOn(volume).includes(node)) return true;
    if (volume.status !== 'ready' || records.isAttachedElsewhere(volume.id, node)) return true;
    return hasOutdatedAddress(this.#deps, volume);
  }

  async #reconcileOne(ctx: Ctx, name: string): Promise<void> {
    const { records, work, converger, counts, node } = this.#deps;
    const volume = records.volume(name);
    if (!volume) return;
    if (counts.total(volume.id) > 0) {
      await recordDirectAttachment(ctx, this.#deps, volume).catch((err: unknown) => {
        ctx.log.debug({ volume: name, err }, 'cannot record the attachment in etcd yet: retrying');
      });
    }
    // If another node has the volume attached, the counts on this host are stale, except for a direct device.
    if (!records.isAttachedElsewhere(volume.id, node)) {
      if (!(await this.#recount(ctx, volume))) return;
    } else if (counts.total(volume.id) > 0) {
      // A direct device has the lock of the data file, so the other node cannot have written: this host keeps the volume.
      const { kind, state } = await this.#deps.access.observe(ctx, volume.id);
      if (kind !== 'direct' || state === 'absent') await counts.clear(volume.id);
    }
    await work.converge(ctx, name, { inBackground: true }).catch(async (reason: unknown) => {
      if (volume.status === 'creating') await this.#recordFailure(ctx, volume, reason);
      throw reason;
    });
    await recordAdmission(ctx, this.#deps, volume).catch((err: unknown) => {
      ctx.log.debug({ volume: name, err }, 'cannot record the admission in etcd yet: retrying');
    });
    const problem =
      (await findDataProblem(ctx, this.#deps, volume)) ?? (await converger.deadDevices.problemOf(volume));
    if (problem === null) work.problems.delete(name);
    else work.problems.set(name, problem);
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

  /**
   * Compares the mount counts with the engine's containers. Removes counts that have no container, and adds missing counts.
   * Returns false if the volume has no count and it is unknown whether containers use it.
   */
  async #recount(ctx: Ctx, volume: VolumeRecord): Promise<boolean> {
    const { records, counts, engine, node, work } = this.#deps;
    const isCounted = counts.total(volume.id) > 0;
    if (!isCounted && records.usedBy(volume) !== node) return true;
    // Does not ask a starting engine: it answers only after it has mounted the volumes of its containers, and these mounts
    // would wait for the volume's lock, which the caller holds.
    const users = (await engine.answers(ctx))
      ? await engine.volumeUsers(ctx, volume.name).catch(() => null)
      : null;
    if (users === null) return isCounted;
    if (users.length > 0) work.countHolders(volume, users.length);
    else if (isCounted && (await this.#isStale(ctx, volume))) await work.clearStaleCounts(ctx, volume);
    return true;
  }

  async #isStale(ctx: Ctx, { id, name, fs }: VolumeRecord): Promise<boolean> {
    const { access, counts, use, work } = this.#deps;
    if (counts.hasOwn(id) && work.quietMs(name) <= STALE_MOUNT_MS) return false;
    const { path } = await access.observe(ctx, id);
    const idleMs = path === null ? null : await use.howLong('idle', path);
    return idleMs === null || idleMs >= IDLE_MS[fs];
  }
}

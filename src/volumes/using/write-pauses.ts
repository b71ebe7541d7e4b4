/**
 * A pause is a time in which nobody on this host writes to a volume, so that a snapshot can capture its data.
 * If the volume is mounted, its file system is frozen. Otherwise the pause only notices a mount.
 *
 * INVARIANTS
 * - `end` succeeds only if nobody on this host could write since `freeze`.
 * - Containers come first. A start or a stop waits briefly for the end of a pause, and then interrupts it.
 *   Only an urgent pause comes before them, and before other pauses. Its owner limits its time.
 * - A pause that is not renewed ends after 10 s, so the host that has asked for it may die.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { Access, IsDeviceInUse } from '../../dataplane/access/access.js';
import type { FileSystems } from '../../dataplane/file-systems/file-systems.js';
import { type Freeze, type Freezer, InterruptedError } from '../../dataplane/file-systems/freezer.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Targets } from '../../dataplane/vsm/targets.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { sleep, whenAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { StoppingContainers } from './stopping-containers.js';

export interface WritePausesDeps {
  readonly freezer: Freezer;
  readonly fileSystems: FileSystems;
  readonly access: Access;
  readonly targets: Targets;
  readonly isDeviceInUse: IsDeviceInUse;
  readonly paths: HostPaths;
  readonly stopping: StoppingContainers;
}

/** Names one pause. Each attempt of a snapshot has another `id`. */
export interface PauseKey {
  readonly volume: string;
  readonly id: string;
}

/** What the owner of an urgent pause gives to those who wait for it. */
export interface Urgency {
  readonly ended: AbortSignal;
  /** Is called when a call of Docker waits, with the time when it began, by the monotonic clock. */
  readonly onWait: (sinceMs: number) => void;
}

/** A pause, and the capture that goes with it, end if they are not renewed for this long. */
export const LEASE_MS = 10_000;
/** Nearly all snapshots that share blocks end within this time. */
const GIVE_WAY_MS = 2000;

/** The pauses of this host. A volume has one at most. */
export class WritePauses {
  readonly #deps: WritePausesDeps;
  /**
   * By volume name. An interrupted pause stays until the next one or its `cancel`, so that its owner learns
   * the reason.
   */
  readonly #pauses = new Map<string, Pause>();
  /** By volume name: a pause that is beginning counts already. */
  readonly #beginnings = new KeyedMutex();
  /** By volume name: the urgent pause that has begun, or is about to. */
  readonly #urgent = new Map<string, Urgency & { readonly id: string }>();

  constructor(deps: WritePausesDeps) {
    this.#deps = deps;
  }

  /**
   * Makes the pause with this key urgent, until `ended` aborts. It counts at once, although `begin` may
   * have to wait for a mount.
   */
  announceUrgent({ volume, id }: PauseKey, urgency: Urgency): void {
    this.#urgent.set(volume, { id, ...urgency });
    urgency.ended.addEventListener('abort', () => {
      if (this.#urgent.get(volume)?.id === id) this.#urgent.delete(volume);
    });
  }

  isUrgent({ volume, id }: PauseKey): boolean {
    return this.#urgent.get(volume)?.id === id;
  }

  /**
   * Resolves when the volume has no urgent pause. Call it without the volume's lock.
   * @param sinceMs as in `Urgency.onWait`
   */
  async awaitUrgent(volume: string, sinceMs: number): Promise<void> {
    const urgent = this.#urgent.get(volume);
    urgent?.onWait(sinceMs);
    if (urgent) await whenAborted(urgent.ended);
  }

  /**
   * Resolves when no volume has one. Other work calls this, because an update leaves the plugin little time.
   */
  async awaitAllUrgent(): Promise<void> {
    for (const { ended } of this.#urgent.values()) await whenAborted(ended);
  }

  /**
   * Begins a pause, in place of an earlier one. The caller holds the volume's lock. Writers go on until
   * `freeze`.
   * @returns true if the volume is mounted
   * @throws `unavailable` if something writes that cannot be frozen; `conflict` if the file system has failed
   */
  begin(ctx: Ctx, volume: VolumeRecord, id: string): Promise<boolean> {
    return this.#beginnings.run(volume.name, ctx.signal, () => this.#begin(ctx, volume, id));
  }

  /**
   * Like `begin`, without the volume's lock, which slow work on its VSM can hold. Call it only while the
   * volume has a user, so that no unmount is in progress.
   * @returns false if it has begun no pause, because the volume is not mounted yet
   */
  beginIfMounted(ctx: Ctx, volume: VolumeRecord, id: string): Promise<boolean> {
    return this.#beginnings.run(volume.name, ctx.signal, async () => {
      const isMounted = await this.#begin(ctx, volume, id).catch(() => false);
      if (!isMounted) await this.cancel({ volume: volume.name, id });
      return isMounted;
    });
  }

  async #begin(ctx: Ctx, volume: VolumeRecord, id: string): Promise<boolean> {
    const { name } = volume;
    const isUrgent = this.isUrgent({ volume: name, id });
    if (!isUrgent && this.#urgent.has(name)) throw new InterruptedError(name, 'another snapshot has begun');
    await this.#pauses.get(name)?.close('another snapshot has begun');
    const freeze = await this.#openFreeze(ctx, volume, isUrgent);
    if (ctx.signal.aborted) await freeze?.close();
    ctx.signal.throwIfAborted();
    this.#pauses.set(name, new Pause({ volume: name, id }, this.#deps.paths.mountpoint(volume.id), freeze));
    return freeze !== null;
  }

  /** Waits until the disk has what was written so far, so that the freeze is short. */
  sync(ctx: Ctx, key: PauseKey): Promise<void> {
    return this.#find(key).sync(ctx);
  }

  /** Blocks the writers. */
  freeze(ctx: Ctx, key: PauseKey): Promise<void> {
    const pause = this.#find(key);
    const freezeNow: Action = async (limited, freeze) => {
      pause.onClose(await this.#deps.fileSystems.suspendBalloon(limited, pause.mountpoint));
      await freeze.freeze(limited);
    };
    // No sync has come before an urgent freeze, so it may have much to write.
    return this.isUrgent(key) ? pause.run(ctx, freezeNow) : pause.use(ctx, freezeNow);
  }

  /**
   * Extends the pause, unless a container is stopping: Docker cannot end a process that waits for a frozen
   * file system.
   * @throws InterruptedError
   */
  async renew(ctx: Ctx, key: PauseKey): Promise<void> {
    const pause = this.#find(key);
    pause.renew();
    if (!this.isUrgent(key) && (await this.#deps.stopping.anyUses(ctx, key.volume)))
      await pause.close('a container was stopping');
    pause.throwIfClosed();
  }

  /**
   * Unblocks the writers.
   * @throws InterruptedError if somebody may have written
   */
  async end(ctx: Ctx, key: PauseKey): Promise<void> {
    try {
      await this.#find(key).use(ctx, (limited, freeze) => freeze.thaw(limited));
    } finally {
      await this.cancel(key);
    }
  }

  /** Ends the pause if it still exists. Never rejects. */
  async cancel({ volume, id }: PauseKey): Promise<void> {
    const pause = this.#pauses.get(volume);
    if (pause?.key.id !== id) return;
    await pause.close('it has ended');
    if (this.#pauses.get(volume) === pause) this.#pauses.delete(volume);
  }

  /** True from the beginning of a pause to its end. */
  isPaused(volume: string): boolean {
    return this.#pauses.get(volume)?.closed.aborted === false;
  }

  /**
   * Resolves when the volume has no pause. Call it with the volume's lock, before anything that mounts,
   * unmounts or writes.
   * @param sinceMs as in `Urgency.onWait`
   */
  async giveWay(volume: string, sinceMs = performance.now()): Promise<void> {
    this.#urgent.get(volume)?.onWait(sinceMs);
    await this.#beginnings.run(volume, new AbortController().signal, () => Promise.resolve());
    const pause = this.#pauses.get(volume);
    if (!pause) return;
    const urgent = this.#urgent.get(volume);
    if (urgent?.id === pause.key.id) {
      urgent.onWait(sinceMs);
      await whenAborted(AbortSignal.any([pause.closed, urgent.ended]));
    } else await sleep(GIVE_WAY_MS, pause.closed);
    await pause.close('a container has started or stopped');
  }

  #find({ volume, id }: PauseKey): Pause {
    const pause = this.#pauses.get(volume);
    if (pause?.key.id === id) return pause;
    throw new InterruptedError(volume, 'the plugin that had paused its writers has restarted');
  }

  /** Returns null if nothing on this host can write to the volume. */
  async #openFreeze(ctx: Ctx, { id, name, fs }: VolumeRecord, isUrgent: boolean): Promise<Freeze | null> {
    const { access, fileSystems, freezer, isDeviceInUse, paths, targets } = this.#deps;
    const working = isUrgent ? fileSystems.workingDeviceAt(paths.mountpoint(id)) : null;
    if (working !== null) return freezer.open(ctx, { id, name, fs, device: working, isUrgent });
    const [mount, device] = await Promise.all([
      fileSystems.observe(paths.mountpoint(id)),
      access.observe(ctx, id),
    ]);
    if (mount === null && device.state === 'absent') return null;
    const { path } = device;
    if (path === null) throw unsettledError(name, 'its device does not answer');
    if (mount === null) {
      if (!fileSystems.isBusy(path) && !(await isDeviceInUse(path))) return null;
      throw unsettledError(name, 'it is being mounted or unmounted');
    }
    if (mount.readOnly || mount.device !== path) {
      const text = `the file system of volume ${name} has failed: stop the containers that use it, then take the snapshot`;
      throw new AppError('conflict', text);
    }
    if (device.kind !== 'iscsi' && !isUrgent) await targets.startKeeper(withDeadline(ctx, LEASE_MS));
    return freezer.open(ctx, { id, name, fs, device: path, isUrgent });
  }
}

function unsettledError(volume: string, why: string): AppError {
  return new AppError('unavailable', `volume ${volume} cannot be frozen, because ${why}`);
}

type Action = (ctx: Ctx, freeze: Freeze) => Promise<void>;

/** One pause, from its beginning until its freeze is thawed. */
class Pause {
  readonly key: PauseKey;
  readonly mountpoint: string;
  readonly #freeze: Freeze | null;
  readonly #closing = new AbortController();
  readonly #lease = setTimeout(() => {
    if (!this.#isSyncing) void this.close('the host that takes it did not answer');
  }, LEASE_MS).unref();
  #isSyncing = false;
  #thawed = Promise.resolve();

  constructor(key: PauseKey, mountpoint: string, freeze: Freeze | null) {
    this.key = key;
    this.mountpoint = mountpoint;
    this.#freeze = freeze;
  }

  /** Aborts when the pause no longer counts. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  throwIfClosed(): void {
    this.closed.throwIfAborted();
  }

  renew(): void {
    this.throwIfClosed();
    this.#lease.refresh();
    this.#freeze?.renew();
  }

  /** A sync has no time limit, because it blocks no writer. It ends with its caller's signal. */
  async sync(ctx: Ctx): Promise<void> {
    this.#isSyncing = true;
    try {
      await this.run(ctx, (limited, freeze) => freeze.sync(limited));
    } finally {
      this.#isSyncing = false;
      this.#lease.refresh();
    }
  }

  /** Runs an action on the freeze, but not for long: the writers of other volumes may be waiting. */
  async use(ctx: Ctx, action: Action): Promise<void> {
    const limit = setTimeout(() => void this.close('its disk did not answer'), LEASE_MS).unref();
    this.#lease.refresh();
    try {
      await this.run(ctx, action);
    } finally {
      clearTimeout(limit);
    }
  }

  /** If the pause closes meanwhile, throws the reason for that. */
  async run(ctx: Ctx, action: Action): Promise<void> {
    this.throwIfClosed();
    if (this.#freeze === null) return;
    try {
      await action({ ...ctx, signal: AbortSignal.any([ctx.signal, this.closed]) }, this.#freeze);
    } finally {
      this.throwIfClosed();
    }
  }

  /** Runs `cleanUp` after the thaw. */
  onClose(cleanUp: () => void): void {
    const afterThaw = () => void this.#thawed.then(cleanUp);
    if (this.closed.aborted) afterThaw();
    else this.closed.addEventListener('abort', afterThaw);
  }

  /** Thaws. Only the first reason counts. */
  close(why: string): Promise<void> {
    if (this.closed.aborted) return this.#thawed;
    clearTimeout(this.#lease);
    if (this.#freeze) this.#thawed = this.#freeze.close();
    this.#closing.abort(new InterruptedError(this.key.volume, why));
    return this.#thawed;
  }
}

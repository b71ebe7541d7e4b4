/**
 * Carries out the driver's calls on this host. Each call changes the requested state (the records and the
 * mount counts), and the volume's convergence applies it.
 *
 * INVARIANTS
 * - `get` and `list` answer from the cache. A volume is "not found" only if etcd said so, or if the cache is
 *   complete: then it contains every volume that Docker on this host knows, so Docker forgets none.
 * - A failed create or mount is undone: by the call itself, or later by the timer.
 * - An unmount succeeds even if etcd or the engine is unavailable, e.g. while the host shuts down. The timer
 *   or the next start releases what remains.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { DATA_DIRECTORY } from '../../dataplane/mounts/mountpoints.js';
import { AppError } from '../../errors.js';
import { stretched } from '../../lib/overload.js';
import { pollUntil } from '../../lib/poll.js';
import { sleep } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeWork } from '../converge/volume-work.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { type NewVolume, readNewVolume } from '../placement.js';
import { parseVolumeName, isControlledBy } from '../records/volume.js';
import type { VolumeKey } from '../records/known-volumes.js';
import { mountFailure, beingRemovedError, incompleteVolumeError } from '../volume-errors.js';
import { describeCloning, readNewClone, waitUntilCopied } from './cloning.js';
import { createVolume, waitUntilCreated } from './creation.js';
import { KeptOwners } from '../using/kept-owners.js';
import { MountPreparation } from '../using/preparation.js';
import { Releases } from '../using/releases.js';
import { Recreations } from './recreations.js';
import { isRemovedElsewhere, removalPending, removeVolume, waitForSnapshot } from './removal.js';
import type { VolumeListEntry, VolumeService, VolumeView } from './volume-service.js';
import { isLostHere, limitProblems, reportedProblemOf } from './volume-health.js';
import { knownHosts, listVolume, viewUnreadable, viewVolume } from './volume-view.js';

const LOOKUP_MS = 2000;
/**
 * Without a complete cache a lookup needs etcd, which may still be starting at boot. The lookup has only one
 * attempt: when the engine repeats a failed Get, it does not send the volume's name again.
 */
const BOOT_LOOKUP_MS = 10_000;
/** Shorter than the engine's shortest timeout for a call, 30 s. */
const SETTLE_MS = 20_000;
const POLL_MS = 25;
const CREATE_MS = 60_000;
const REMOVE_MS = 50_000;
const UNMOUNT_MS = 50_000;
/** How long Docker waits for the release of a volume, at most. The release continues after the answer. */
const RELEASE_ANSWER_MS = 20_000;
const ROLLBACK_MS = 8000;
/**
 * Time after MOUNT_TIMEOUT to undo a failed mount before it is answered. The default total is 28 s, because
 * the engine waits 30 s for a plugin that was enabled by hand. The timer undoes the rest.
 */
const UNDO_MS = 3000;

/** The volume service of a plugin that has started. */
export class LocalVolumeService implements VolumeService {
  readonly recreations: Recreations;
  readonly #deps: ConnectedDeps;
  readonly #work: VolumeWork;
  readonly #owners: KeptOwners;
  readonly #preparation: MountPreparation;
  readonly #releases: Releases;

  constructor(deps: ConnectedDeps) {
    this.recreations = new Recreations(deps);
    this.#deps = deps;
    this.#work = deps.work;
    this.#owners = new KeptOwners(deps);
    this.#preparation = new MountPreparation(deps);
    this.#releases = new Releases(deps);
  }

  async create(caller: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void> {
    parseVolumeName(name);
    const request =
      (options['from'] ?? '') === '' || Object.hasOwn(options, 'help')
        ? readNewVolume(caller, this.#deps, name, options)
        : await readNewClone(withDeadline(caller, CREATE_MS), this.#deps, name, options);
    if (await this.recreations.resize(withDeadline(caller, CREATE_MS), request, options)) return;
    await this.createFrom(caller, request);
  }

  /** Creates a volume whose options have been read. */
  async createFrom(caller: Ctx, request: NewVolume): Promise<void> {
    const { name } = request;
    await this.#deps.adoption.rejectIfAwaited(caller, name);
    // The create continues if the caller disconnects, because another caller may wait for this volume
    // (`get`).
    const create = () => {
      const ctx = withDeadline({ ...caller, signal: this.#deps.background.signal }, CREATE_MS);
      return createVolume(ctx, this.#deps, request);
    };
    await this.#work.locks.run(withDeadline(caller, CREATE_MS), name, create);
    caller.log.info({ volume: name }, 'volume created');
  }

  async remove(caller: Ctx, name: string): Promise<void> {
    const ctx = withDeadline(caller, REMOVE_MS);
    this.#deps.extensions.checkRemoval(this.#deps, name);
    await waitForSnapshot(ctx, this.#deps, name);
    await this.recreations.duringRemoval(ctx, name, () =>
      this.#work.locks.run(ctx, name, () => removeVolume(ctx, this.#deps, name, { skipsTrash: false })),
    );
    this.#work.forget(name);
    this.#releases.interrupt(name);
    caller.log.info({ volume: name }, 'volume removed');
  }

  /**
   * Gives a volume that no running container uses another name. Docker has no such call: a container that
   * names the volume loses it.
   * @throws what `VolumeRecords.rename` throws
   */
  async rename(caller: Ctx, { name, id }: VolumeKey, newName: string): Promise<void> {
    const ctx = withDeadline(caller, REMOVE_MS);
    const { node, records } = this.#deps;
    parseVolumeName(newName);
    await this.#work.locks.run(ctx, name, async () => {
      const volume = await records.fetch(ctx, name);
      if (volume?.id === id && records.usedBy(volume) === node) {
        await this.#work.dropStaleCounts(ctx, volume);
        await this.#work.converge(ctx, name, { detachNow: true });
      }
      await records.rename(ctx, { name, id }, newName);
      this.#work.forget(name);
    });
    this.#releases.interrupt(name);
    ctx.log.info({ volume: newName, formerName: name }, 'volume renamed');
    await this.#work.locks.run(ctx, newName, () => this.#work.tryConverge(newName, SETTLE_MS));
  }

  async mount(caller: Ctx, name: string, mountId: string): Promise<string> {
    this.#releases.interrupt(name);
    const sinceMs = performance.now();
    const mount = () => this.#work.duringMount(name, () => this.#mount(caller, name, mountId));
    const mountpoint = await this.#preparation.during(name, mount);
    // The container starts with this answer, and the snapshot before its update must come first.
    await this.#deps.pauses.awaitUrgent(name, sinceMs);
    return mountpoint;
  }

  async #mount(caller: Ctx, name: string, mountId: string): Promise<string> {
    const ctx = withDeadline(caller, this.#deps.mountTimeoutMs);
    const { counts, paths } = this.#deps;
    const sinceMs = performance.now();
    const answerBy = sinceMs + this.#deps.mountTimeoutMs + UNDO_MS;
    const mounting = this.#work.locks.runUrgently(ctx, name, async () => {
      const volume = await this.#waitForVolume(ctx, name);
      this.#rejectIfUnusable(name);
      await this.#deps.adoption.rejectIfMistaken(ctx, name);
      await this.#deps.pauses.giveWay(name, sinceMs);
      this.#work.noteMount(name);
      await counts.add(volume.id, mountId);
      counts.expected.delete(volume.id);
      try {
        await this.#work.converge(ctx, name, { newMount: mountId });
        // The convergence can end without a mount, because the volume was removed at the same time.
        if (!this.#deps.records.isReady(volume)) throw beingRemovedError(name);
        // The records may have been outdated before the attachment.
        this.#rejectIfUnusable(name);
        await this.#owners.mounted(ctx, volume, mountId);
        ctx.signal.throwIfAborted();
      } catch (reason) {
        await counts.drop(volume.id, mountId);
        // On an overloaded host, the mount has had more time, and so does this.
        const leftMs = Math.max(stretched(UNDO_MS) - UNDO_MS, Math.round(answerBy - performance.now()));
        await this.#work.tryConverge(name, Math.min(ROLLBACK_MS, leftMs), { detachNow: true });
        throw mountFailure(reason, caller, {
          name,
          timeoutMs: this.#deps.mountTimeoutMs,
          problem: this.#work.problems.get(name)?.text ?? null,
        });
      }
      this.#deps.lateReleases.noteMount(volume, mountId);
      caller.log.info({ volume: name, mountId }, 'volume mounted');
      return `${paths.mountpoint(volume.id)}/${DATA_DIRECTORY}`;
    });
    return mounting.catch((reason: unknown) => this.#failStart(name, reason));
  }

  #rejectIfUnusable(name: string): void {
    this.#deps.extensions.checkMount(this.#deps, name);
    const populating = this.#deps.records.volume(name)?.populating;
    if (populating !== undefined) throw incompleteVolumeError(name, populating, 'unavailable');
  }

  /** The start of a container may fail with this error, and Docker does not retry it. */
  #failStart(name: string, reason: unknown): never {
    const failure = AppError.from(reason);
    this.#deps.waiting.noteFailure(name, failure);
    throw failure;
  }

  /** Waits until the volume is created. If its host fails, the next host creates it with new records. */
  async #waitForVolume(ctx: Ctx, name: string): Promise<VolumeRecord> {
    const { records, node } = this.#deps;
    for (;;) {
      const volume = records.volume(name) ?? (await this.#fetch(ctx, name));
      if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
      if (volume.status === 'removing') throw removalPending(this.#deps, volume);
      await this.#waitForCopy(ctx, name);
      // An earlier process on this host began to create it. Only this call can finish that, because it holds
      // the volume's lock.
      if (volume.status === 'creating' && isControlledBy(volume, node)) await this.#work.converge(ctx, name);
      await waitUntilCreated(ctx, this.#deps, volume);
      if (records.volume(name)?.id === volume.id) return volume;
    }
  }

  /** A volume that shared state lacks may be about to be adopted. */
  async #fetch(ctx: Ctx, name: string): Promise<VolumeRecord | null> {
    const { adoption, records } = this.#deps;
    if ((await records.fetch(ctx, name)) === null) await adoption.untilSearched(ctx);
    return records.volume(name);
  }

  /**
   * The error has the code `unavailable`, so a container with a restart policy starts when the copy has
   * ended.
   */
  async #waitForCopy(ctx: Ctx, name: string): Promise<void> {
    await waitUntilCopied(ctx, this.#deps, name);
    const volume = this.#deps.records.volume(name);
    const why = volume && describeCloning(volume);
    if (why !== null) throw new AppError('unavailable', `volume ${name} has no data yet: ${why}`);
  }

  async unmount(caller: Ctx, name: string, mountId: string): Promise<void> {
    const ctx = withDeadline(caller, UNMOUNT_MS);
    const { records, counts, lateReleases } = this.#deps;
    const wasCopy = lateReleases.noteUnmount(name, mountId);
    const nextMount = this.#releases.nextMount(name);
    const dropped = Promise.withResolvers<undefined>();
    const unmounting = this.#work.locks.runUrgently(ctx, name, async () => {
      const volume = records.volume(name);
      if (!volume) return;
      await this.#deps.pauses.giveWay(name);
      await this.#owners.unmounting(ctx, volume, mountId);
      if (counts.total(volume.id) === 1 && !wasCopy) await this.#deps.spaces.measureLast(ctx, volume);
      const held = await counts.drop(volume.id, mountId);
      if (!held) ctx.log.warn({ volume: name, mountId }, 'ignoring an unmount with an unknown mount id');
      dropped.resolve(undefined);
      if (counts.total(volume.id) > 0) return;
      await this.#releases.flush(volume, nextMount);
      if (wasCopy) lateReleases.begin(volume);
      else await this.#releases.release(volume, nextMount);
    });
    await Promise.race([unmounting, dropped.promise.then(() => sleep(RELEASE_ANSWER_MS))]);
    caller.log.info({ volume: name, mountId }, 'volume unmounted');
  }

  async get(caller: Ctx, name: string): Promise<VolumeView> {
    const cached = this.#viewFromCache(name);
    if (cached && !isChanging(cached)) return cached;
    if (!cached) await this.#lookUp(caller, name);
    await this.#waitUntilSettled(caller, name);
    const found = this.#viewFromCache(name);
    if (found) return found;
    throw new AppError('not_found', `volume ${name} does not exist`);
  }

  async #lookUp(caller: Ctx, name: string): Promise<void> {
    const { records } = this.#deps;
    try {
      const limited = withDeadline(caller, records.complete ? LOOKUP_MS : BOOT_LOOKUP_MS);
      if ((await records.fetch(limited, name)) === null) await this.#deps.adoption.untilSearched(caller);
    } catch (reason) {
      if (this.#viewFromCache(name)) return;
      if (!records.complete) return this.#failStart(name, reason);
      const text = `this host does not know volume ${name}, and etcd is unavailable (${AppError.from(reason).message})`;
      throw new AppError('not_found', text, { cause: reason });
    }
  }

  /**
   * Waits while the volume is being created or removed, because it may be gone in a moment. Docker asks for
   * the name before each create. If the answer is that the volume exists, it reports success and sends no
   * create. It does not wait for a clone, whose copy can take long.
   */
  async #waitUntilSettled(ctx: Ctx, name: string): Promise<void> {
    await pollUntil(
      ctx,
      { everyMs: POLL_MS, forMs: SETTLE_MS },
      () => !isChanging(this.#viewFromCache(name)),
    );
  }

  list(): readonly VolumeListEntry[] {
    return this.#describeAll((volume) => listVolume(this.#deps, volume));
  }

  /** Like `list`, with the status of each volume. */
  inspectAll(): readonly VolumeView[] {
    const hosts = knownHosts(this.#deps);
    return this.#describeAll((volume) => viewVolume(this.#deps, volume, hosts));
  }

  #describeAll<View>(describe: (volume: VolumeRecord) => View): (View | VolumeView)[] {
    const { records } = this.#deps;
    const listed = records.volumes().filter((volume) => !isRemovedElsewhere(this.#deps, volume));
    return [...listed.map(describe), ...records.unreadableVolumes().map(viewUnreadable)];
  }

  /**
   * Volume name -> problem, for the other hosts. Only those that this host sees itself, of volumes that it
   * stores or uses.
   */
  problems(): Record<string, string> {
    const found = this.#deps.records.volumes().flatMap((volume): [string, string][] => {
      const problem = reportedProblemOf(this.#deps, volume);
      return problem === null ? [] : [[volume.name, problem]];
    });
    return limitProblems(found, new Set(this.lostVolumes()));
  }

  /** Names of the volumes that this host stores according to the records, and whose data it does not have. */
  lostVolumes(): string[] {
    const lost = this.#deps.records.volumes().filter((volume) => isLostHere(this.#deps, volume));
    return lost.map(({ name }) => name);
  }

  #viewFromCache(name: string): VolumeView | null {
    const { records } = this.#deps;
    try {
      const volume = records.volume(name);
      return volume && !isRemovedElsewhere(this.#deps, volume) ? viewVolume(this.#deps, volume) : null;
    } catch {
      const unreadable = records.unreadableVolumes().find((volume) => volume.name === name);
      return unreadable ? viewUnreadable(unreadable) : null;
    }
  }
}

function isChanging(view: VolumeView | null): boolean {
  const { state, clone } = view?.status ?? {};
  return state === 'removing' || (state === 'creating' && clone === undefined);
}

/**
 * Keeps volumes mounted at paths of this host, also while no container runs. A path holds its volume as a
 * container does: with one mount of the driver.
 *
 * INVARIANTS
 * - A listed path has its volume, or its guard. So nothing is ever written beside the volume.
 * - The list has a path before its volume is mounted there, and until it is unmounted.
 * - The plugin's own mount ends after that of the path (using/using.ts), so no last unmount runs here.
 * - It takes a volume from no running container that binds its path.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import type { InnerDisk } from '../../dataplane/mounts/inner-disks.js';
import type { StreamItem } from '../../docker/docker-event.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import { boundPathsOf, projectOf } from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import { bindSourcesOf, nameOf } from '../../docker/containers.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { isWithin } from '../../lib/paths.js';
import { few, plain } from '../../lib/text.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import type { ConnectedDeps } from '../connected-deps.js';
import type { LocalVolumeService } from '../requests/local-service.js';
import { PATH_MOUNT_ID } from '../using/mount-counts.js';
import { isAboveMount, type NamedPath, type PathMount } from './list.js';
import { revoke } from './revocation.js';
import { notMounted, notRestarted, renamed } from './findings.js';
import type { Finding } from '../../lib/finding.js';

/** The keys of the queue besides the names of volumes, none of which has a space. */
const [ALL_PATHS, ALL_CONTAINERS] = ['all paths', 'all containers'];
/** No event says that somebody has unmounted a path, or renamed its parent. */
const CHECK_MS = 20_000;
/** One restart of a container then serves all volumes that are mounted together. */
const RESTART_AFTER_MS = 1000;
const BACKOFF = { minMs: 500, maxMs: 10_000, factor: 1.5 };

export class PathMounts {
  readonly #deps: ConnectedDeps;
  readonly #service: LocalVolumeService;
  readonly #locks = new KeyedMutex();
  readonly #queue: WorkQueue;
  /** Null until `start`. */
  #isSuspended: ((volume: string) => boolean) | null = null;
  /** By volume: why it is not mounted. */
  readonly #failures = new Map<string, string>();
  /** The volumes whose initiator has got a stop signal, probably from an engine that stops. */
  readonly #stopping = new Set<string>();
  /** By volume: the problem for which it was last mounted again. */
  readonly #remountedFor = new Map<string, string>();

  constructor(deps: ConnectedDeps, service: LocalVolumeService) {
    this.#deps = deps;
    this.#service = service;
    this.#queue = new WorkQueue(deps.background, {
      what: 'mount a volume at its path',
      run: (key) => this.#run(deps.background, key),
      backoff: BACKOFF,
    });
    deps.converger.using.onPathUnmounted = (volume, isDeviceStopping) => {
      if (isDeviceStopping) this.#stopping.add(volume);
      this.#queue.add(volume);
    };
  }

  /**
   * Mounts all paths in the background, and keeps them so.
   * @param isSuspended true while an operation keeps a volume from its path
   */
  start(isSuspended: (volume: string) => boolean): void {
    this.#isSuspended = isSuspended;
    for (const { volume } of this.all()) this.#queue.add(volume);
    if (this.all().length > 0) this.#queue.addAfter(ALL_CONTAINERS, RESTART_AFTER_MS);
    this.#queue.addAfter(ALL_PATHS, CHECK_MS);
  }

  /** Checks the path of a volume soon. */
  check(volume: string): void {
    if (this.#deps.pathList.of(volume)) this.#queue.add(volume);
  }

  onEvent(item: StreamItem): void {
    if (item.kind !== 'event' || item.event.type !== 'container') return;
    const { action, attributes } = item.event;
    // The remedy for most problems of a volume begins with a stop of its containers.
    if (action === 'die') for (const volume of this.#deps.work.problems.keys()) this.check(volume);
    const hasPath = this.all().some(({ project }) => project === attributes[PROJECT_LABEL]);
    if (action === 'create' && hasPath) this.#queue.add(ALL_CONTAINERS);
  }

  /** Answers from memory. */
  problems(): Finding[] {
    const ofPaths = this.#deps.pathList.all().flatMap((mount) => {
      const failure = this.#failures.get(mount.volume);
      return [...(failure === undefined ? [] : [notMounted(mount, failure)]), ...renamed(mount)];
    });
    const ofContainers = this.#deps.waiting.notRestarted().flatMap(({ lackingPaths = [], name }) => {
      const mount = lackingPaths.find(({ volume }) => this.#deps.pathList.of(volume));
      return mount ? notRestarted(mount, name) : [];
    });
    return [...ofPaths, ...ofContainers];
  }

  /** Returns the names of the running containers that mount a parent of one of these directories. */
  async findParents(ctx: Ctx, directories: readonly NamedPath[]): Promise<string[]> {
    const running = await this.#deps.engine.userContainers(ctx);
    const listed = await this.#deps.engine.list(ctx, 'containers', { status: ['running'] });
    return listed
      .filter(({ Id }) => running.some(({ id }) => id === Id))
      .filter((one) =>
        bindSourcesOf(one).some((source) => directories.some((it) => isAboveMount(source, it))),
      )
      .map(nameOf);
  }

  /** Returns the IDs of the stopped containers that the plugin is about to start, as after a boot. */
  findWaiting(ctx: Ctx): Promise<string[]> {
    return this.#deps.waiting.findMissedStarts(ctx);
  }

  /** Returns the paths of this host. */
  all(): PathMount[] {
    return this.#deps.pathList.all();
  }

  /**
   * True if the path still has a file system that this process cannot mount, such as an xfs that has shut
   * down while the plugin was disabled. That keeps its device open, so no new mount can repair it.
   */
  isStuck(volume: string): boolean {
    const { converger, counts, pathList } = this.#deps;
    const id = pathList.of(volume)?.id;
    return id !== undefined && !counts.hasPathMount(id) && converger.using.stillOpen.has(id);
  }

  /** Returns why no volume can be mounted at this path without links, as a clause; null if one can. */
  async blockerOf(ctx: Ctx, path: string): Promise<string | null> {
    const other = this.all().find((one) => overlap(one, { path }));
    if (other) return `volume ${other.volume} of project ${other.project} belongs at ${plain(other.path)}`;
    return this.#deps.pathMounter.blockerOf(ctx, path);
  }

  /** Lists the disks that the user has mounted inside of the path of a volume. */
  async disksIn(volume: string): Promise<InnerDisk[]> {
    const { pathList, pathMounter } = this.#deps;
    const mount = pathList.of(volume);
    return mount ? pathMounter.disksIn(mount.path) : [];
  }

  /**
   * Call it before containers stop for a volume to leave its path.
   * @throws `conflict` if a disk inside of it would not come back
   */
  async rejectMountsBelow(volume: string): Promise<void> {
    for (const { blocker, mountpoint } of await this.disksIn(volume))
      if (blocker !== null)
        throw new AppError(
          'conflict',
          `the mount at ${plain(mountpoint)} is inside of volume ${volume}, and would be unmounted with it, because ${blocker}: stop the containers, unmount it, repeat the command, and mount it again`,
        );
  }

  /** For a path that has become a plain directory: mounts the disks in it that its volume had. */
  returnDisks(ctx: Ctx, path: string): Promise<void> {
    return this.#deps.pathMounter.returnDisks(ctx, path);
  }

  /** Lets nothing write to a path until a volume is mounted there. It must be empty, or missing. */
  guard(ctx: Ctx, path: string): Promise<void> {
    return this.#deps.pathMounter.guard(ctx, path);
  }

  /** Makes a usual directory of a guard. */
  unguard(ctx: Ctx, path: string): Promise<void> {
    return this.#deps.pathMounter.unguard(ctx, path);
  }

  /**
   * Makes the guard, and lists the path. `mount` need not follow: the volume is mounted there as soon as it
   * is complete.
   * @throws `conflict` if the path has files, or overlaps with that of another volume
   */
  add(ctx: Ctx, mount: PathMount): Promise<void> {
    const { engine, pathList, pathMounter } = this.#deps;
    return this.#locks.run(mount.volume, ctx.signal, async () => {
      const other = pathList.all().find((one) => one.volume !== mount.volume && overlap(one, mount));
      if (other)
        throw new AppError(
          'conflict',
          `volume ${other.volume} of project ${other.project} is mounted at ${other.path}`,
        );
      const former = pathList.of(mount.volume);
      await pathMounter.guard(ctx, mount.path);
      if (former && former.path !== mount.path) await pathMounter.unbind(ctx, former.path);
      // The engine starts programs to answer, while containers wait. `#checkContainers` follows a change.
      if (pathList.all().length === 0) await pathList.setDataRoot((await engine.info(ctx)).dataRoot);
      await pathList.put(mount);
      await pathList.checkLinks((named, path) => pathMounter.leadsTo(named, path));
      await failPoint('after a path is listed');
      await this.#deps.waiting.holds.save();
      this.#queue.addAfter(mount.volume, RESTART_AFTER_MS);
      this.#queue.addAfter(ALL_PATHS, CHECK_MS);
    });
  }

  /**
   * Mounts those of these volumes that have a path, unless they are mounted.
   * @throws `unavailable` if one cannot be mounted, or while an operation has it
   */
  async mount(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    const failures: string[] = [];
    const mountOne = (volume: string) =>
      this.#locks
        .run(volume, ctx.signal, () => this.#mount(ctx, volume))
        .catch((reason: unknown) => {
          failures.push(`cannot mount volume ${volume}: ${AppError.from(reason).message}`);
          this.check(volume);
        });
    await Promise.all([...new Set(volumes)].map(mountOne));
    const [failure] = failures.toSorted();
    if (failure !== undefined) throw new AppError('unavailable', failure);
  }

  /** Like `mount`, for the paths that these containers bind. Call it before the plugin starts them. */
  mountFor(ctx: Ctx, specs: readonly ContainerSpec[]): Promise<void> {
    const mounts = specs.flatMap(boundPathsOf).flatMap((source) => this.#deps.pathList.at(source) ?? []);
    return this.mount(
      ctx,
      mounts.map(({ volume }) => volume),
    );
  }

  /**
   * Frees a volume that has a path. It is mounted again soon, unless an operation has suspended it, or
   * its project is left to failover.
   * @throws `in_use`
   */
  unmount(ctx: Ctx, volume: string): Promise<void> {
    return this.#locks.run(volume, ctx.signal, () => this.#unmount(ctx, volume));
  }

  /**
   * Unmounts a volume for good. Its guard stays, so that no application starts anew at the path.
   * @throws `in_use`
   */
  remove(ctx: Ctx, volume: string): Promise<void> {
    return this.#locks.run(volume, ctx.signal, async () => {
      if (!this.#deps.pathList.of(volume)) return;
      await this.#unmount(ctx, volume);
      await this.#deps.pathList.delete(volume);
      await this.#deps.waiting.holds.save();
    });
  }

  async #run(ctx: Ctx, key: string): Promise<NextRun> {
    if (this.#isSuspended === null || this.#deps.isBeingTakenDown()) return null;
    if (key === ALL_PATHS) return this.#checkPaths();
    if (key === ALL_CONTAINERS) return this.#checkContainers(ctx);
    return this.#locks.run(key, ctx.signal, () => this.#keepMounted(ctx, key));
  }

  /** Reads the mounts once for all paths, and asks neither the engine nor a volume. */
  async #checkPaths(): Promise<NextRun> {
    const { counts, pathList, pathMounter, work } = this.#deps;
    if (pathList.all().length === 0) return null;
    await pathList.checkLinks((named, path) => pathMounter.leadsTo(named, path));
    const mounted = await pathMounter.observe();
    for (const { id, path, volume } of pathList.all()) {
      const isWell = mounted.isBound(id, path) && counts.hasPathMount(id) && !work.problems.has(volume);
      if (isWell) this.#remountedFor.delete(volume);
      else if (!this.#queue.has(volume)) this.#queue.add(volume);
    }
    return CHECK_MS;
  }

  async #checkContainers(ctx: Ctx): Promise<NextRun> {
    const { engine, pathList, waiting } = this.#deps;
    if (!(await engine.answers(ctx))) return 'retry';
    await pathList.setDataRoot((await engine.info(ctx)).dataRoot);
    await this.#followNames(ctx);
    void waiting.checkNow(ctx);
    return null;
  }

  /** Compose names a path as its user has reached the directory, so each `up` can use another link. */
  async #followNames(ctx: Ctx): Promise<void> {
    const { engine, pathList, pathMounter } = this.#deps;
    const all = await engine.list(ctx, 'containers');
    for (const mount of pathList.all()) {
      const sources = all.filter((one) => projectOf(one) === mount.project).flatMap(bindSourcesOf);
      if (sources.some((source) => isWithin(source, mount.named))) continue;
      for (const named of new Set(sources))
        if (await pathMounter.leadsTo(named, mount.path)) await pathList.rename(mount.volume, named);
    }
  }

  async #keepMounted(ctx: Ctx, name: string): Promise<NextRun> {
    const { counts, engine, pathList, records, waiting } = this.#deps;
    await waiting.holds.loaded;
    const mount = pathList.of(name);
    if (mount === undefined || this.#isSuspended?.(name) === true) {
      this.#failures.delete(name);
      return null;
    }
    if (await this.#isStopping(ctx, mount)) {
      await this.#release(ctx, mount);
      return 'retry';
    }
    // A starting engine could start no container yet, and a stopping one must find the volume free.
    if (!(await engine.answers(ctx))) return 'retry';
    if (
      !counts.hasPathMount(mount.id) &&
      waiting.holds.isLeftToFailover(mount) &&
      (await engine.runningUsers(ctx, [name])).length === 0
    ) {
      this.#failures.delete(name);
      waiting.holds.awaitPath(name);
      return 'retry';
    }
    const volume = records.readableVolume(name);
    if (volume?.id === mount.id && volume.populating !== undefined && volume.reservation) return 'retry';
    try {
      const isCounted = counts.hasPathMount(mount.id);
      if (isCounted || this.isStuck(name)) await this.#releaseIfFailed(ctx, mount);
      if (!isCounted && volume?.id === mount.id) await this.#finishRevocation(ctx, volume, mount);
      if (await this.#mount(ctx, name)) waiting.holds.awaitPath(name);
    } catch (reason) {
      waiting.holds.awaitPath(name);
      this.#failures.set(name, AppError.from(reason).message);
      throw reason;
    }
    return null;
  }

  /** A stopping initiator waits for the last mount. Nothing may start another one until it has ended. */
  async #isStopping(ctx: Ctx, { id, volume }: PathMount): Promise<boolean> {
    if (!this.#stopping.has(volume)) return false;
    const { state } = await this.#deps.access.observe(ctx, id);
    if (state === 'draining' || state === 'silent') return true;
    this.#stopping.delete(volume);
    return false;
  }

  /** Only a new mount repairs a file system, or notices that the user has restored a file. */
  async #releaseIfFailed(ctx: Ctx, mount: PathMount): Promise<void> {
    const { engine, work } = this.#deps;
    const { volume } = mount;
    const problem = work.problems.get(volume)?.text;
    if (problem === undefined || problem === this.#remountedFor.get(volume)) return;
    if ((await engine.volumeUsers(ctx, volume)).length > 0) return;
    this.#remountedFor.set(volume, problem);
    await this.#release(ctx, mount);
  }

  /** A crash or a cancellation can leave a device that is cut off, and that still has the lock. */
  async #finishRevocation(ctx: Ctx, volume: VolumeRecord, mount: PathMount): Promise<void> {
    const { kind, state } = await this.#deps.access.observe(ctx, volume.id);
    if (kind === 'direct' && state === 'failed') await this.#unmount(ctx, mount.volume);
  }

  /** Returns true if the path did not have the volume before. */
  async #mount(ctx: Ctx, name: string): Promise<boolean> {
    const { counts, pathList, pathMounter, records, work } = this.#deps;
    const listed = pathList.of(name);
    if (listed === undefined) return false;
    if (this.#isSuspended?.(name) === true) throw new AppError('unavailable', 'an operation has it');
    const { id } = listed;
    if ((records.readableVolume(name) ?? (await records.fetch(ctx, name)))?.id !== id)
      throw new AppError('not_found', 'the volume was removed, or replaced by a new one');
    const isFirst = !counts.hasPathMount(id);
    if (isFirst) await this.#service.mount(ctx, name, PATH_MOUNT_ID);
    const { path } = await this.#followRename(listed);
    const wasBound = (await pathMounter.observe()).isBound(id, path);
    if (!wasBound)
      await work.locks.run(ctx, name, async () => {
        if (!isFirst) await work.converge(ctx, name);
        await failPoint('before a path is mounted');
        await pathMounter.bind(ctx, id, path);
        this.#deps.waiting.holds.noteMount(name);
        ctx.log.info({ volume: name, path }, 'volume mounted at its path');
      });
    this.#failures.delete(name);
    if (wasBound && !isFirst) return false;
    this.#queue.addAfter(ALL_CONTAINERS, RESTART_AFTER_MS);
    return true;
  }

  /** The mount has followed a rename of the project's directory, and so has the guard below it. */
  async #followRename(mount: PathMount): Promise<PathMount> {
    const { pathList, pathMounter } = this.#deps;
    const path = (await pathMounter.observe()).findRenamed(mount.id, mount.path);
    if (path === null || isWithin(path, pathList.dataRoot)) return mount;
    // Somebody has only mounted it at a second path.
    if (await pathMounter.isGuard(mount.path)) return mount;
    const { renamedFrom = mount.path } = mount;
    const followed = {
      ...mount,
      path,
      named: path,
      renamedFrom: renamedFrom === path ? undefined : renamedFrom,
    };
    await pathList.put(followed);
    return followed;
  }

  async #unmount(ctx: Ctx, name: string): Promise<void> {
    const { counts, engine, pathList, records, work } = this.#deps;
    const listed = pathList.of(name);
    if (listed === undefined) return;
    const mount = await this.#followRename(listed);
    await this.#rejectIfUsed(ctx, mount);
    await this.#deps.pathMounter.parkDisks(ctx, mount.path);
    await this.#release(ctx, mount);
    this.#failures.delete(name);
    const volume = records.readableVolume(name);
    if (volume?.id !== mount.id) return;
    await work.locks.run(ctx, name, async () => {
      // Docker's own mounts, as for `docker cp`, end by themselves.
      if (counts.total(mount.id) > 0 || !(await this.#isHeld(ctx, mount))) return;
      if ((await engine.volumeUsers(ctx, name)).length > 0) return;
      await revoke(ctx, this.#deps, volume, plain(mount.path));
      await work.converge(ctx, name);
    });
  }

  async #rejectIfUsed(ctx: Ctx, { path, renamedFrom, volume }: PathMount): Promise<void> {
    const running = await this.#deps.engine.list(ctx, 'containers', { status: ['running', 'paused'] });
    const isUsed = (source: string) =>
      this.#deps.pathList.at(source)?.volume === volume || isWithin(source, renamedFrom ?? '');
    const users = running.filter((one) => bindSourcesOf(one).some(isUsed)).map(nameOf);
    if (users.length > 0)
      throw new AppError('in_use', `${plain(path)} is in use by ${few(users)}: stop the containers first`);
  }

  /** True if the device cannot be detached, although the plugin has unmounted it. Each try takes 10 s. */
  async #isHeld(ctx: Ctx, { id, volume }: PathMount): Promise<boolean> {
    const { access, converger, work } = this.#deps;
    if ((await access.observe(ctx, id)).state === 'absent') return false;
    if (converger.using.stillOpen.has(id)) return true;
    return work.converge(ctx, volume).then(
      () => false,
      (reason: unknown) => hasCode(reason, 'in_use'),
    );
  }

  async #release(ctx: Ctx, { id, path, volume }: PathMount): Promise<void> {
    const { counts, pathMounter, work } = this.#deps;
    await work.locks.run(ctx, volume, () => pathMounter.unbind(ctx, path));
    await failPoint('after a path is unmounted');
    if (counts.hasPathMount(id)) await this.#service.unmount(ctx, volume, PATH_MOUNT_ID);
  }
}

function overlap(one: PathMount, other: Pick<PathMount, 'path'>): boolean {
  return isWithin(one.path, other.path) || isWithin(other.path, one.path);
}

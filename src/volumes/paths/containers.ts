/**
 * Gives containers the volumes that are mounted at their paths. A container keeps what it has found at its
 * start: the guard, or a former file system. So it needs another start.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { MountedPaths } from '../../dataplane/mounts/path-mounter.js';
import { findHeldContainers, type HeldContainer, wouldHaveStarted } from '../../docker/boot-hold.js';
import { isOwnContainer } from '../../docker/container-labels.js';
import { projectOf } from '../../docker/container-spec.js';
import { containerStateOf, restartBlockerOf, runningContainerOf } from '../../docker/container-state.js';
import { nameOf } from '../../docker/containers.js';
import { startContainers } from '../../docker/lifecycle.js';
import { inDependencyOrder, saveContainer } from '../../docker/saved-container.js';
import type { Container, Mount } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { isWithin } from '../../lib/paths.js';
import type { VolumeDeps } from '../deps.js';
import { bindsOneOf } from './boot.js';
import { isInMount, type PathMount } from './list.js';

/** A running container that lacks a volume, and that the plugin does not restart. */
export interface StaleContainer {
  readonly name: string;
  readonly mount: PathMount;
}

/** Returns the sources of a container's bind mounts. */
export function bindSourcesOf({ Mounts }: { readonly Mounts: readonly Mount[] }): string[] {
  return Mounts.filter(({ Type }) => Type === 'bind').map(({ Source }) => Source);
}

/** True if this source of a bind mount is a parent of the path, such as `/srv` in a backup tool. */
export function isAboveMount(source: string, mount: Pick<PathMount, 'named' | 'path'>): boolean {
  return [mount.path, mount.named].some((one) => one !== source && isWithin(one, source));
}

export class PathContainers {
  /** Failover decides whether these may run after a boot. */
  isHeldByService: (mount: PathMount) => boolean = () => false;
  readonly #deps: VolumeDeps;
  /** By volume: the containers that were restarted since its mount. A second restart would not help. */
  readonly #restarted = new Map<string, Set<string>>();

  constructor(deps: VolumeDeps) {
    this.#deps = deps;
  }

  noteMount(volume: string): void {
    this.#restarted.delete(volume);
  }

  /** Compose names a path as its user has reached the directory, so each `up` can use another link. */
  async followNames(ctx: Ctx): Promise<void> {
    const { engine, pathList, pathMounter } = this.#deps;
    const all = await engine.list(ctx, 'containers');
    for (const mount of pathList.all()) {
      const sources = all.filter((one) => projectOf(one) === mount.project).flatMap(bindSourcesOf);
      if (sources.some((source) => isWithin(source, mount.named))) continue;
      for (const named of new Set(sources))
        if (await pathMounter.leadsTo(named, mount.path)) await pathList.rename(mount.volume, named);
    }
  }

  /** Restarts the running containers that lack a mounted volume. Returns those for which it cannot. */
  async restartStale(ctx: Ctx): Promise<StaleContainer[]> {
    const { engine, pathList, pathMounter } = this.#deps;
    const mounted = await pathMounter.observe();
    const bound = pathList.all().filter((one) => mounted.isBound(one.id, one.path));
    const left: StaleContainer[] = [];
    for (const listed of await engine.list(ctx, 'containers', { status: ['running', 'paused'] })) {
      const reached = bound.filter((mount) => reaches(bindSourcesOf(listed), mount));
      if (reached.length === 0 || isOwnContainer(listed) || !this.#hasItsVolumes(listed, mounted)) continue;
      const container = await engine.inspect(ctx, 'containers', listed.Id);
      const lacking = container ? await findLacking(container, reached, mounted) : [];
      const [first] = lacking;
      if (container === null || first === undefined) continue;
      const isNew = lacking.some(({ volume }) => this.#restarted.get(volume)?.has(container.Id) !== true);
      if (isNew && restartBlockerOf(container) === null) await this.#restart(ctx, container, lacking);
      else left.push({ name: nameOf(container), mount: first });
    }
    return left;
  }

  /** Starts the waiting containers that have all their volumes. Like the engine, it tries each once. */
  async startWaiting(ctx: Ctx, mounts: readonly PathMount[]): Promise<void> {
    const mounted = await this.#deps.pathMounter.observe();
    const ready = (await this.findWaiting(ctx, mounts)).filter((one) => this.#hasItsVolumes(one, mounted));
    await this.#startWithDependants(ctx, ready, new Set());
  }

  /** Returns the stopped containers that would run if these volumes had been mounted all the time. */
  async findWaiting(ctx: Ctx, mounts: readonly PathMount[]): Promise<Container[]> {
    const { engine, pathList, paths } = this.#deps;
    const held = await findHeldContainers({
      view: paths.view,
      dataRoot: pathList.dataRoot,
      includes: (config) => bindsOneOf(config, mounts),
    });
    const waiting: Container[] = [];
    for (const listed of await engine.list(ctx, 'containers', { status: ['created', 'exited'] })) {
      const used = mounts.filter((one) => bindSourcesOf(listed).some((source) => isInMount(source, one)));
      if (used.length === 0 || used.some(this.isHeldByService)) continue;
      const container = await engine.inspect(ctx, 'containers', listed.Id);
      const hold = held.find(({ id }) => id === listed.Id);
      if (container && isWaiting(container, hold)) waiting.push(container);
    }
    return waiting;
  }

  /** The engine gives up on a container if the one whose network it shares does not run. */
  async #startWithDependants(ctx: Ctx, containers: readonly Container[], tried: Set<string>): Promise<void> {
    if (containers.length === 0) return;
    const { engine } = this.#deps;
    const saved = containers.map((one) => ({ ...saveContainer(one), wasRunning: true }));
    ctx.log.info(
      { containers: containers.map(nameOf) },
      'starting containers that waited for their directories',
    );
    await startContainers(ctx, engine, inDependencyOrder(saved)).catch((err: unknown) => {
      ctx.log.error({ err }, 'cannot start a container that waited for its directories');
    });
    for (const { Id } of containers) tried.add(Id);
    const keys = containers.flatMap((one) => [one.Id, nameOf(one)]);
    const dependants: Container[] = [];
    for (const { id } of await engine.stoppedContainers(ctx)) {
      const container = tried.has(id) ? null : await engine.inspect(ctx, 'containers', id);
      if (container === null) continue;
      const { dependencies, failure, hasRestartPolicy } = containerStateOf(container);
      if (failure === 'dependency' && hasRestartPolicy && dependencies.some((key) => keys.includes(key)))
        dependants.push(container);
    }
    await this.#startWithDependants(ctx, dependants, tried);
  }

  /** With one of them missing, a start would only give it another guard. */
  #hasItsVolumes(container: { readonly Mounts: readonly Mount[] }, mounted: MountedPaths): boolean {
    return bindSourcesOf(container)
      .flatMap((source) => this.#deps.pathList.at(source) ?? [])
      .every((one) => mounted.isBound(one.id, one.path));
  }

  /** A restart takes the network from the containers that share it, so they restart too. */
  async #restart(ctx: Ctx, container: Container, lacking: readonly PathMount[]): Promise<void> {
    const { engine } = this.#deps;
    const owner = runningContainerOf(container);
    for (const { id, name } of [owner, ...(await engine.followersOf(ctx, [owner]))]) {
      ctx.log.info({ container: name }, 'restarting a container, so that it gets the volumes at its paths');
      await engine.restartContainer(ctx, id).catch((err: unknown) => {
        if (ctx.signal.aborted || AppError.from(err).code === 'unavailable') throw err;
        ctx.log.error({ container: name, err }, 'cannot restart a container');
      });
    }
    for (const { volume } of lacking)
      this.#restarted.set(volume, new Set([...(this.#restarted.get(volume) ?? []), owner.id]));
  }
}

function reaches(sources: readonly string[], mount: PathMount): boolean {
  return sources.some((source) => isInMount(source, mount) || isAboveMount(source, mount));
}

async function findLacking(
  container: Container,
  reached: readonly PathMount[],
  mounted: MountedPaths,
): Promise<PathMount[]> {
  const { HostConfig, State } = container;
  // The user has asked Docker to leave the mounts below these out.
  const shallow = (HostConfig.Mounts ?? []).filter(
    ({ BindOptions }) => BindOptions?.['NonRecursive'] === true,
  );
  const isLeftOut = (mount: PathMount) => shallow.some(({ Source }) => isAboveMount(Source ?? '', mount));
  const lacking: PathMount[] = [];
  for (const mount of reached)
    if (
      !isLeftOut(mount) &&
      !(await mounted.isSeenBy(mount.id, State.Pid, viewsThroughParents(container, mount)))
    )
      lacking.push(mount);
  return lacking;
}

/**
 * A later mount reaches a container through a bind such as `/:/host:rslave`. That does not help one that also
 * binds the path itself.
 */
function viewsThroughParents({ Mounts }: Container, mount: PathMount): string[] {
  const binds = Mounts.filter(({ Type }) => Type === 'bind');
  const own = binds.filter(({ Source }) => isInMount(Source, mount)).map(({ Destination }) => Destination);
  if (own.length === 0) return [];
  return binds
    .filter(({ Source }) => isAboveMount(Source, mount))
    .map(({ Destination, Source }) => path.join(Destination, path.relative(Source, mount.path)))
    .filter((view) => !own.includes(view));
}

/**
 * True if the boot has held a stopped container, or if the engine has given up on it because of the guard.
 */
function isWaiting(container: Container, hold: HeldContainer | undefined): boolean {
  const { HostConfig, RestartCount, State } = container;
  const { MaximumRetryCount: maxRetries, Name: policy } = HostConfig.RestartPolicy ?? {};
  if (State.Running || !containerStateOf(container).hasRestartPolicy) return false;
  const hasFailed = policy === 'on-failure' && State.ExitCode !== 0;
  if (hold) return hasFailed || wouldHaveStarted(container, hold);
  const isExhausted = hasFailed && Number(maxRetries) > 0 && RestartCount >= Number(maxRetries);
  return State.Error !== '' || isExhausted;
}

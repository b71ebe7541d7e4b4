/**
 * The containers that one operation has stopped on this host.
 *
 * INVARIANTS
 * - The file lists a container from before it is changed until it runs again. Its image and its local volumes
 *   are pinned for the same time.
 * - Each method finds out from the engine what is left to do. So an outdated file causes at most another stop
 *   and start, and a full disk keeps no container from running.
 * - No container is created without its image and all of its volumes: Docker would make empty ones.
 * - If a container ran and does not run again, the record says why until a user has dealt with it.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { networksOf } from '../../docker/container-spec.js';
import { disableRestarts, stopContainers } from '../../docker/lifecycle.js';
import type { OwnEvents } from '../../docker/own-events.js';
import {
  inDependencyOrder,
  isRunning,
  observeNetwork,
  type SavedContainer,
  type SavedNetwork,
} from '../../docker/saved-container.js';
import { AppError } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { failPoint } from '../../lib/fail-points.js';
import { sleep } from '../../lib/sleep.js';
import { few } from '../../lib/text.js';
import type { PathMounts } from '../../volumes/paths/path-mounts.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { SuspendedContainer, SuspensionFiles, SuspensionRecord } from './files.js';
import type { KeptFiles } from './kept-files.js';
import { type DockerObjects, objectsOf, type Pins } from './pins.js';
import { findRemover, isReplaced } from './removals.js';
import { Restarter } from './restarter.js';
import { restoreRestartPolicy } from './starting.js';
import { StoredSuspension } from './stored.js';

export interface SuspensionDeps {
  readonly engine: DockerClient;
  readonly records: VolumeRecords;
  readonly events: OwnEvents;
  readonly files: SuspensionFiles;
  readonly keptFiles: KeptFiles;
  readonly pins: Pins;
  readonly pathMounts: PathMounts;
}

export interface SuspendOptions {
  /**
   * The containers that lose their restart policy until they resume. Otherwise a restarted engine would start
   * those with the policy `always`, and those with `on-failure` and a nonzero exit code.
   */
  readonly withoutRestart?: readonly SavedContainer[];
  /**
   * Says why the containers must not run from now on, and what users can do. They then stay stopped, however
   * the operation ends, unless it resumes them itself.
   */
  readonly danger?: string | undefined;
}

/** How the containers have come back, in sentences for users. */
export interface Resumption {
  /** The containers that ran before, and do not run now. */
  readonly problems: string[];
  readonly notes: string[];
}

const UNDECIDED_POLL_MS = 200;
const FETCH_MS = 3000;
const UNMOUNTS_AT_ONCE = 8;

/** Its caller lets only one method run at a time. */
export class Suspension {
  readonly #deps: SuspensionDeps;
  readonly #operation: string;
  readonly #stored: StoredSuspension;
  readonly #restarter: Restarter;

  /** @param record null for a new suspension */
  constructor(deps: SuspensionDeps, operation: string, record: SuspensionRecord | null) {
    this.#deps = deps;
    this.#operation = operation;
    this.#stored = new StoredSuspension(deps, operation, record);
    this.#restarter = new Restarter(deps, operation, this.#stored);
  }

  get record(): SuspensionRecord {
    return this.#stored.record;
  }

  /** False before the first change, and when nothing is left to do. */
  get exists(): boolean {
    return this.#stored.hasFile;
  }

  /** Says why the plugin has given up on containers. */
  get problems(): string[] {
    const file = this.#deps.files.pathOf(this.#operation);
    const sentences = this.record.containers.flatMap(({ problem, state }) => {
      if (problem === null) return [];
      return state === 'kept' ? problem : `${problem}. The saved configuration is in ${file}`;
    });
    return [...new Set(sentences)];
  }

  /**
   * Stops the containers, each after those that depend on it. For a container that is already suspended, it
   * keeps the configuration saved first. After an abort it starts no more stops, but waits for those in
   * progress.
   */
  async suspend(
    ctx: Ctx,
    containers: readonly (SavedContainer | SuspendedContainer)[],
    { withoutRestart = [], danger, volumes = [] }: SuspendOptions & { readonly volumes?: readonly string[] },
  ): Promise<void> {
    const { engine, pathMounts, pins } = this.#deps;
    const before = this.record;
    // After a boot, an operation can be faster than the mount. Nothing else would start these afterwards.
    const waiting = containers.every(({ wasRunning }) => wasRunning) ? [] : await pathMounts.findWaiting(ctx);
    const added = containers.map((container): SuspendedContainer => {
      const known: SuspendedContainer = this.#find(container) ?? { ...INITIAL_STATE, ...container };
      return {
        ...known,
        wasRunning: known.wasRunning || container.wasRunning || waiting.includes(container.id),
        isRestartOff: known.isRestartOff || withoutRestart.some(({ id }) => id === container.id),
        failedStarts: 0,
        problem: null,
      };
    });
    const others = before.containers.filter(({ id, name }) =>
      added.every((one) => one.id !== id && one.name !== name),
    );
    await this.#stored.commit({
      volumes: [...new Set([...before.volumes, ...volumes])],
      containers: inDependencyOrder([...others, ...added]),
      networks: await this.#withNetworksOf(ctx, added, before.networks),
      isStopping: true,
      danger: danger ?? before.danger,
    });
    try {
      await pins.add(ctx, this.#operation, objectsOf(added.filter(({ wasRunning }) => wasRunning)));
      await failPoint('before containers stop');
      await disableRestarts(
        ctx,
        engine,
        added.filter(({ isRestartOff }) => isRestartOff),
      );
      await stopContainers(ctx, engine, inDependencyOrder(added));
    } catch (reason) {
      // After a cancellation, `resume` must not stop those that still run.
      if (ctx.signal.aborted) await this.#stored.update(ctx, { isStopping: before.isStopping });
      throw reason;
    }
    await this.#stored.update(ctx, { isStopping: false });
    const names = added.map(({ name }) => name);
    ctx.log.info({ operation: this.#operation, containers: names }, 'suspended containers for an operation');
  }

  /**
   * Keeps volumes from their paths on this host until `resume`. Their containers must have stopped.
   * @throws `in_use`
   */
  async unmountPaths(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    const { engine, pathMounts } = this.#deps;
    const withPath = volumes.filter((volume) => engine.pathMounts.of(volume) !== undefined);
    if (withPath.length === 0) return;
    for (const volume of withPath) await pathMounts.rejectMountsBelow(volume);
    await this.#stored.commit({ unmounted: [...new Set([...this.record.unmounted, ...withPath])] });
    await forEachConcurrently(withPath, UNMOUNTS_AT_ONCE, (volume) => pathMounts.unmount(ctx, volume));
  }

  async pin(ctx: Ctx, objects: DockerObjects): Promise<void> {
    // Without a record, nobody would remove the pins after a crash.
    if (!this.exists) await this.#stored.commit({});
    await this.#deps.pins.add(ctx, this.#operation, objects);
  }

  unpin(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    return this.#deps.pins.removeOfVolumes(ctx, this.#operation, volumes);
  }

  /** Returns the containers that `resume` would bring back. */
  async containers(ctx: Ctx): Promise<SuspendedContainer[]> {
    while ((await this.checkRemovals(ctx)).length > 0) await pause(ctx);
    return this.record.containers.filter(({ state }) => state !== 'removed');
  }

  /**
   * Lets `resume` bring back these containers in place of the suspended ones, and create those that are
   * missing.
   */
  async replace(
    ctx: Ctx,
    successors: readonly SavedContainer[],
    networks: readonly SavedNetwork[],
  ): Promise<void> {
    const containers = successors.map((one): SuspendedContainer => {
      return { ...INITIAL_STATE, ...this.#find(one), ...one, state: 'toCreate' };
    });
    const known = [...this.record.networks, ...networks];
    await this.#stored.commit({ containers, networks: await this.#withNetworksOf(ctx, containers, known) });
    await this.#deps.pins.add(ctx, this.#operation, objectsOf(containers));
  }

  /** Lets `resume` create these containers in place of the suspended ones with the same names. */
  async replaceSome(ctx: Ctx, successors: readonly SavedContainer[]): Promise<void> {
    const containers = this.record.containers.map((one): SuspendedContainer => {
      const successor = successors.find(({ name }) => name === one.name);
      return successor ? { ...one, ...successor, state: 'toCreate' } : one;
    });
    await this.#stored.commit({ containers });
    await this.#deps.pins.add(ctx, this.#operation, objectsOf(containers));
  }

  /** Saves the own files of suspended containers. `resume` gives them to those that it creates again. */
  async keepFiles(ctx: Ctx, containers: readonly SavedContainer[]): Promise<void> {
    for (const container of containers) await this.#deps.keptFiles.save(ctx, this.#operation, container);
  }

  /** Leaves these containers to somebody else. */
  async forget(isForgotten: (container: SuspendedContainer) => boolean): Promise<void> {
    if (!this.record.containers.some(isForgotten)) return;
    await this.#stored.commit({ containers: this.record.containers.filter((one) => !isForgotten(one)) });
  }

  async endDanger(ctx: Ctx): Promise<void> {
    if (this.record.danger !== null) await this.#stored.update(ctx, { danger: null });
  }

  /**
   * Records who has removed containers, while the engine still knows that.
   * @returns the missing containers for which it is too early to tell
   */
  async checkRemovals(ctx: Ctx): Promise<SuspendedContainer[]> {
    const { engine } = this.#deps;
    const undecided: SuspendedContainer[] = [];
    const missing = await this.#findMissing(ctx);
    // Only now, because Compose creates a container before it removes the one that it replaces.
    const listed = missing.length > 0 ? await engine.list(ctx, 'containers') : [];
    for (const container of missing) {
      const { name, state, wasRunning } = container;
      // A container that was already stopped is not recreated: a prune would have removed it anyway.
      if ((state === 'kept' && !wasRunning) || isReplaced(container, listed)) {
        await this.#stored.change(ctx, container, { state: 'removed' });
        continue;
      }
      if (state !== 'kept') continue;
      const remover = await findRemover(ctx, engine, container);
      if (remover === 'undecided') undecided.push(container);
      else if (remover === 'user') {
        await this.#stored.change(ctx, container, { state: 'removed' });
        await this.#stored.reportNote(
          ctx,
          name,
          'drop',
          `somebody has removed container ${name} meanwhile, so it stays removed`,
        );
      } else await this.#stored.change(ctx, container, { state: 'toCreate', isPruned: true });
    }
    return undecided;
  }

  async #findMissing(ctx: Ctx): Promise<SuspendedContainer[]> {
    const missing: SuspendedContainer[] = [];
    for (const container of this.record.containers) {
      const { id, problem, state } = container;
      const mayBeOwn = state === 'creating' && problem === null;
      if (state === 'removed' || mayBeOwn) continue;
      if ((await this.#deps.engine.inspect(ctx, 'containers', id)) === null) missing.push(container);
    }
    return missing;
  }

  /**
   * Restarts the containers that were running, unless the record names a danger.
   * @throws only if the engine does not answer
   */
  async resume(ctx: Ctx): Promise<Resumption> {
    await this.#finishStops(ctx);
    await this.#fetchVolumes(ctx);
    if (this.record.danger === null) await this.#mountPaths(ctx);
    const retried = new Map<string, string>();
    const givenUp = new Set<string>();
    for (;;) {
      const undecided = await this.checkRemovals(ctx);
      await this.#dropSettled(ctx);
      const isDue = (one: SuspendedContainer) => one.problem === null && !retried.has(one.name);
      const due = this.record.containers.filter((one) => isDue(one) && !undecided.includes(one));
      if (this.record.danger !== null) await this.#leaveStopped(ctx, this.record.danger, due);
      else if (due.length > 0) await this.#restarter.bringBack(ctx, due, retried);
      for (const problem of this.problems) givenUp.add(problem);
      if (!this.record.containers.some(isDue)) break;
      if (undecided.length > 0) await pause(ctx);
    }
    const resumption = { problems: [...retried.values(), ...givenUp], notes: [...this.record.notes] };
    if (this.record.containers.length === 0)
      await this.end(ctx).catch((err: unknown) => {
        ctx.log.warn({ operation: this.#operation, err }, 'cannot remove the pins of an operation: retrying');
      });
    return resumption;
  }

  /** Removes the pins, the kept files and the record, and leaves the containers as they are. */
  async end(ctx: Ctx): Promise<void> {
    if (!this.exists) return;
    const { keptFiles, pathMounts, pins } = this.#deps;
    const { unmounted } = this.record;
    await pins.removeAll(ctx, this.#operation);
    await keptFiles.remove(ctx, this.#operation);
    await this.#stored.remove();
    for (const volume of unmounted) pathMounts.check(volume);
  }

  /** The plugin retries a mount that fails, and the start of a container reports it. */
  async #mountPaths(ctx: Ctx): Promise<void> {
    const { unmounted } = this.record;
    if (unmounted.length === 0) return;
    await this.#stored.update(ctx, { unmounted: [] });
    await this.#deps.pathMounts.mount(ctx, unmounted).catch((err: unknown) => {
      ctx.log.warn({ operation: this.#operation, err }, 'cannot mount a volume at its path yet');
    });
  }

  /**
   * Waits for stops in progress. The engine continues a stop after its caller has gone, and ignores a start
   * until then.
   */
  async #finishStops(ctx: Ctx): Promise<void> {
    if (!this.record.isStopping) return;
    await stopContainers(ctx, this.#deps.engine, this.record.containers).catch((reason: unknown) => {
      // A container that the engine refuses to stop must not keep the others from starting.
      if (AppError.from(reason).code === 'unavailable' || ctx.signal.aborted) throw reason;
    });
    await this.#stored.update(ctx, { isStopping: false });
  }

  /** Refreshes the cache, because a mount fails while it still shows the operation's exclusive hold. */
  async #fetchVolumes(caller: Ctx): Promise<void> {
    const ctx = withDeadline(caller, FETCH_MS);
    const { unmounted, volumes } = this.record;
    await Promise.allSettled(
      [...new Set([...volumes, ...unmounted])].map((name) => this.#deps.records.fetch(ctx, name)),
    );
  }

  /** Drops the containers that a user has removed, or has started after the plugin gave up. */
  async #dropSettled(ctx: Ctx): Promise<void> {
    const { engine } = this.#deps;
    const settled = this.record.containers.filter(({ state }) => state === 'removed');
    for (const container of this.record.containers.filter(({ problem }) => problem !== null)) {
      if (!isRunning(await engine.inspect(ctx, 'containers', container.id))) continue;
      await restoreRestartPolicy(ctx, engine, container);
      settled.push(container);
    }
    await this.#stored.drop(ctx, settled);
  }

  async #leaveStopped(ctx: Ctx, danger: string, containers: readonly SuspendedContainer[]): Promise<void> {
    const missed = containers.filter(({ state, wasRunning }) => wasRunning || state !== 'kept');
    await this.#stored.drop(
      ctx,
      containers.filter((one) => !missed.includes(one)),
    );
    const problem = `the plugin does not start ${few(
      missed.map(({ name }) => name),
      10,
    )}: ${danger}`;
    for (const container of missed) await this.#stored.giveUp(ctx, container, problem);
  }

  #find({ id }: SavedContainer): SuspendedContainer | undefined {
    return this.record.containers.find((one) => one.id === id);
  }

  async #withNetworksOf(
    ctx: Ctx,
    containers: readonly SavedContainer[],
    known: readonly SavedNetwork[],
  ): Promise<SavedNetwork[]> {
    const networks = new Map(known.map((one) => [one.name, one]));
    for (const key of new Set(containers.flatMap(({ spec }) => networksOf(spec))))
      for (const one of await observeNetwork(ctx, this.#deps, key)) networks.set(one.name, one);
    return [...networks.values()];
  }
}

const INITIAL_STATE = {
  state: 'kept',
  isPruned: false,
  isRestartOff: false,
  failedStarts: 0,
  problem: null,
} as const;

async function pause(ctx: Ctx): Promise<void> {
  await sleep(UNDECIDED_POLL_MS, ctx.signal);
  ctx.signal.throwIfAborted();
}

/** Starts suspended containers again, creates those that are missing, and decides when to give up on one. */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { networksOf, volumesOf } from '../../docker/container-spec.js';
import { isEngineDiskFull, startFailureOf } from '../../docker/container-state.js';
import { createNetworks, restoreContainer } from '../../docker/creation.js';
import {
  isRunning,
  type SavedContainer,
  type SavedNetwork,
  withNewIds,
} from '../../docker/saved-container.js';
import { AppError, isTemporary } from '../../errors.js';
import type { PathMounts } from '../../volumes/paths/path-mounts.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { SuspendedContainer } from './files.js';
import type { KeptFiles } from './kept-files.js';
import { reconnect, restoreRestartPolicy, startInOrder } from './starting.js';
import type { StoredSuspension } from './stored.js';

interface RestarterDeps {
  readonly engine: DockerClient;
  readonly records: VolumeRecords;
  readonly pathMounts: PathMounts;
  readonly keptFiles: KeptFiles;
}

/** A container that starts much later would surprise its user, who may have moved its service meanwhile. */
const MAX_FAILED_STARTS = 60;
/** A prune can also remove what the plugin has just created. */
const MAX_PRUNED_STARTS = 5;

export class Restarter {
  readonly #deps: RestarterDeps;
  readonly #operation: string;
  readonly #stored: StoredSuspension;

  constructor(deps: RestarterDeps, operation: string, stored: StoredSuspension) {
    this.#deps = deps;
    this.#operation = operation;
    this.#stored = stored;
  }

  /** @param retried gets a sentence for each container that is left to a later call, by its name */
  async bringBack(ctx: Ctx, due: readonly SuspendedContainer[], retried: Map<string, string>): Promise<void> {
    const failures = new Map<string, AppError>();
    const current = () =>
      this.#stored.record.containers.filter(({ name }) => due.some((one) => one.name === name));
    const attempt = (name: string, work: Promise<void>) =>
      work.catch((reason: unknown) => void failures.set(name, AppError.from(reason)));
    await this.#restoreNetworks(ctx, due);
    for (const { name } of due) await attempt(name, this.#prepare(ctx, name));
    const prepared = current().filter(({ name }) => !failures.has(name));
    await startInOrder(ctx, this.#deps.engine, prepared, attempt);
    ctx.signal.throwIfAborted();
    await this.#stored.drop(
      ctx,
      current().filter(({ name }) => !failures.has(name)),
    );
    for (const container of current()) {
      const error = failures.get(container.name);
      if (error !== undefined) await this.#noteFailure(ctx, container, error, retried);
    }
  }

  /**
   * Only logs failures: the network may belong to a Swarm and return by itself. Otherwise the start reports
   * it.
   */
  async #restoreNetworks(ctx: Ctx, containers: readonly SuspendedContainer[]): Promise<void> {
    const { engine } = this.#deps;
    const needing = containers.filter(({ state, wasRunning }) => wasRunning || state !== 'kept');
    for (const network of this.#networksOf(needing))
      if ((await engine.inspect(ctx, 'networks', network.name)) === null)
        await createNetworks(ctx, { engine }, [network]).catch((err: unknown) => {
          ctx.log.warn({ network: network.name, err }, 'cannot create the network of a container again');
        });
  }

  /** Leaves the container stopped, but ready to start. */
  async #prepare(ctx: Ctx, name: string): Promise<void> {
    const { engine, pathMounts } = this.#deps;
    // The creation of another container may have changed its spec.
    const container = this.#stored.record.containers.find((one) => one.name === name);
    if (container === undefined) return;
    if (container.state !== 'kept' && (await engine.inspect(ctx, 'containers', container.id)) === null)
      await this.#create(ctx, container);
    else {
      await restoreRestartPolicy(ctx, engine, container);
      await reconnect(ctx, engine, container, this.#networksOf([container]));
    }
    if (container.wasRunning) await pathMounts.mountFor(ctx, [container.spec]);
  }

  async #create(ctx: Ctx, container: SuspendedContainer): Promise<void> {
    const { name } = container;
    const create = () => this.#createWithoutFiles(ctx, container);
    const notes = container.isPruned ? [describeRecreation(name)] : [];
    const warn = (warning: string) => notes.push(warning);
    const id = await this.#deps.keptFiles.restore(ctx, this.#operation, container, create, warn);
    const newIds = new Map([[container.id, id]]);
    const containers = this.#stored.record.containers.map((one): SuspendedContainer => {
      if (one.name === name) return { ...one, id, state: 'kept', isRestartOff: false };
      return { ...one, spec: withNewIds(one.spec, newIds) };
    });
    await this.#stored.update(ctx, { containers });
    for (const note of notes) await this.#stored.reportNote(ctx, name, 'recreate', note);
  }

  /** Returns its ID. */
  async #createWithoutFiles(ctx: Ctx, container: SuspendedContainer): Promise<string> {
    const { engine, records } = this.#deps;
    const { image, spec } = container;
    if ((await engine.inspect(ctx, 'images', image.id)) === null)
      throw new AppError('conflict', `it was removed, and so was its image ${image.reference}`);
    for (const volume of volumesOf(spec))
      if (
        (await engine.inspect(ctx, 'volumes', volume)) === null &&
        (await records.fetch(ctx, volume)) === null
      )
        throw new AppError('conflict', `it was removed, and so was its volume ${volume}`);
    await this.#stored.change(ctx, container, { state: 'creating' });
    // The tag may name a newer image by now. The container keeps its old image, and the tag does not move.
    return restoreContainer(ctx, { engine, isTagKept: () => true }, container);
  }

  async #noteFailure(
    ctx: Ctx,
    container: SuspendedContainer,
    err: AppError,
    retried: Map<string, string>,
  ): Promise<void> {
    const { id, name } = container;
    const inspected = await this.#deps.engine.inspect(ctx, 'containers', id);
    if (isRunning(inspected)) return this.#stored.drop(ctx, [container]);
    const failedStarts = container.failedStarts + 1;
    await this.#stored.change(
      ctx,
      container,
      inspected === null ? { failedStarts } : { failedStarts, state: 'kept' },
    );
    const text = `container ${name} does not run: ${err.message.trim()}`;
    const isPruned = inspected === null || (await this.#lacksNetwork(ctx, container));
    if (isPruned && failedStarts < MAX_PRUNED_STARTS) return;
    // A volume, another container, disk space or the engine itself may be available a moment later.
    const mayPass = startFailureOf(err.message) !== null || isEngineDiskFull(err.message) || isTemporary(err);
    if (!mayPass || failedStarts >= MAX_FAILED_STARTS) {
      const remedy = inspected === null ? 'Create it yourself' : `Start it with "docker start ${name}"`;
      return this.#stored.giveUp(ctx, container, `${text}. ${remedy}`);
    }
    ctx.log.warn({ container: name, err }, 'cannot resume a container: retrying');
    retried.set(name, `${text}. The plugin retries for some minutes`);
  }

  async #lacksNetwork(ctx: Ctx, container: SuspendedContainer): Promise<boolean> {
    for (const { name } of this.#networksOf([container]))
      if ((await this.#deps.engine.inspect(ctx, 'networks', name)) === null) return true;
    return false;
  }

  #networksOf(containers: readonly SavedContainer[]): SavedNetwork[] {
    const keys = containers.flatMap(({ spec }) => networksOf(spec));
    return this.#stored.record.networks.filter(({ id, name }) => keys.includes(id) || keys.includes(name));
  }
}

function describeRecreation(name: string): string {
  return `a prune has removed container ${name} meanwhile: the plugin has created it again, without its logs and the files outside of its volumes`;
}

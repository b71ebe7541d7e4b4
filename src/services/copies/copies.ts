/**
 * Makes and removes the copies of this host. The command starts them with Compose. The plugin starts only
 * one that it checks and removes itself (start.ts).
 *
 * INVARIANTS
 * - The record of a copy names all its parts before the first one exists, and goes after the last.
 * - A copy that is not kept goes when its lease ends, also after a crash. So nothing continues a copy that
 *   was interrupted, and it needs no operation of its own.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { asObject } from '../../lib/json.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { isWithin } from '../../lib/paths.js';
import { settleAll } from '../../lib/concurrently.js';
import { plain } from '../../lib/text.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import { parseProjectName } from '../projects/front.js';
import { composeFileOf } from './compose/file.js';
import { withNextVersion } from './compose/next-version.js';
import { closeBridges, removeContainers } from './containers.js';
import type { CopyDeps } from './deps.js';
import { checkDirectory, removeDirectory, ROOT, writeDirectory } from './directory.js';
import type { Site } from './isolation/stand-ins.js';
import { Leases } from './leases.js';
import { type Origin, presentOrigin, snapshotOrigin } from './origin.js';
import { type CopyLimits, type CopyPlan, planCopy } from './plan.js';
import { choosePorts } from './ports.js';
import { Pulls } from './pulls.js';
import type { CopyRecord } from './record.js';
import type { CopyRequest } from './request.js';
import { createRestored, removeRestored, restoredPathOf } from './restored.js';
import { containersOf, type PlannedCopy, startAndCheck, type Verdict } from './start.js';
import { TrialSpace } from './trial-space.js';
import { cloneVolumes, removeVolumes } from './volumes.js';

/** A new copy, which does not run yet. It has no secrets. */
export interface NewCopy extends CopyRecord, CopyLimits {
  /** Those that a plain `up` starts. If there is none, nothing was made. */
  readonly services: readonly string[];
}

/** If it has neither a service nor a failure, nothing was made. */
export type CheckedCopy = CopyLimits & Verdict;

/** What other services can do with copies. */
export type CopiesApi = Pick<Copies, 'create' | 'createAndCheck' | 'preview' | 'release'>;

interface Created extends PlannedCopy {
  readonly copy: CopyRecord;
}

/** In the state directory. Programs that manage stacks would take a trial beside its project for a stack. */
export const TRIALS = 'trials';

export class Copies {
  readonly pulls: Pulls;
  readonly #deps: CopyDeps;
  readonly #space: TrialSpace;
  readonly #leases = new Leases();
  /** By the name of a copy. */
  readonly #locks = new KeyedMutex();
  /** By the ID of a lease. */
  readonly #queue: WorkQueue;

  constructor(life: Ctx, deps: CopyDeps) {
    this.#deps = deps;
    this.#space = new TrialSpace(life, deps);
    this.pulls = new Pulls(deps);
    this.#queue = new WorkQueue(life, {
      what: 'remove a copy whose command has ended',
      run: (id) => this.#expire(life, id),
    });
  }

  /** Call it at the start. The command of a copy may have outlived the former process. */
  async resume(): Promise<void> {
    for (const { id, isKept } of await this.#deps.store.all()) if (!isKept) this.renew(id);
  }

  /** @throws as `Leases.renew` */
  renew(id: string, updated?: string): void {
    this.#leases.renew(id, updated);
    this.#queue.addAfter(id, this.#leases.leftMs(id));
  }

  /** Ends a lease, and waits for the removal of its copy. After a failure, the queue retries that. */
  async release(ctx: Ctx, id: string): Promise<void> {
    this.#leases.end(id);
    await this.#expire(ctx, id);
  }

  /**
   * @param origin for a state that another service has, such as a backup
   * @throws `invalid_argument`; `not_found`; `conflict` if the name or the directory is taken
   */
  async create(caller: Ctx, request: CopyRequest, origin?: Origin): Promise<NewCopy> {
    const { copy, plan } = await this.#createLocked(caller, request, origin);
    return viewOf(copy, plan);
  }

  /**
   * Makes a copy without a network, starts it, and waits until it works or has failed. It stays until
   * `release`, or until the plugin ends.
   * @throws as `create`
   */
  async createAndCheck(
    ctx: Ctx,
    { id, name }: Pick<CopyRequest, 'id' | 'name'>,
    origin: Origin,
  ): Promise<CheckedCopy> {
    this.#leases.hold(id);
    const request = { id, name, project: origin.project, allowsNetwork: false };
    const created = await this.#createLocked(ctx, request, origin);
    const { empty, leftOut, readOnly, services } = created.plan;
    const verdict =
      services.length === 0 ? { healthy: [], unchecked: [] } : await startAndCheck(ctx, this.#deps, created);
    return { ...verdict, empty, leftOut, readOnly };
  }

  /**
   * Returns the containers that a copy would have, with placeholders for its name and its directories. They
   * contain secrets.
   */
  async preview(ctx: Ctx, origin: Origin): Promise<SavedContainer[]> {
    const copy = { id: 'ID', name: 'COPY', directory: 'COPY' };
    const site = { ...copy, ...(await this.#surroundings(ctx)), restoredPath: 'RESTORED' };
    return containersOf({ copy, origin, plan: await planCopy(ctx, this.#deps, origin, site) });
  }

  /**
   * Call it when a trial has its result, before its copy is kept or removed.
   * @throws `no_space` if the plugin has stopped the trial
   */
  endTrial(id: string): void {
    const shortage = this.#space.end(id);
    if (shortage) throw shortage;
  }

  /** Lets a copy outlast its lease. */
  async keep(ctx: Ctx, name: string, id: string): Promise<void> {
    await closeBridges(ctx, this.#deps);
    await this.#locks.run(parseProjectName(name), ctx.signal, async () => {
      const copy = await this.#deps.store.find(name);
      if (copy?.id !== id) throw new AppError('conflict', `copy ${name} was removed meanwhile`);
      await this.#deps.store.save({ ...copy, isKept: true });
    });
  }

  /** Succeeds if the copy with this ID is gone. After a failure, the queue retries. */
  async remove(ctx: Ctx, name: string, id: string): Promise<void> {
    const deps = this.#deps;
    await this.#locks.run(parseProjectName(name), ctx.signal, async () => {
      const copy = await deps.store.find(name);
      if (copy?.id !== id) return;
      if (copy.isKept) await deps.store.save({ ...copy, isKept: false });
      try {
        await removeContainers(ctx, deps.engine, copy);
        await failPoint('after a copy has lost its containers');
        await removeVolumes(ctx, deps, copy);
        await removeDirectory(ctx, deps, copy);
        await removeRestored(ctx, deps, copy);
        await deps.store.delete(name);
      } catch (reason) {
        this.#queue.retryLater(id);
        throw reason;
      }
    });
  }

  async #expire(ctx: Ctx, id: string): Promise<NextRun> {
    const leftMs = this.#leases.leftMs(id);
    if (leftMs > 0) return leftMs;
    this.#leases.end(id);
    this.#space.end(id);
    const copy = (await this.#deps.store.all()).find((one) => one.id === id);
    await settleAll([
      this.pulls.end(ctx, id),
      ...(copy && !copy.isKept ? [this.remove(ctx, copy.name, id)] : []),
    ]);
    return null;
  }

  #createLocked(caller: Ctx, request: CopyRequest, origin: Origin | undefined): Promise<Created> {
    const { id, isPreview, name } = request;
    const signals = [caller.signal, ...(isPreview ? [] : [this.#leases.signalOf(id)])];
    const ctx = { ...caller, signal: AbortSignal.any(signals) };
    return this.#locks.run(parseProjectName(name), ctx.signal, () => this.#create(ctx, request, origin));
  }

  async #create(ctx: Ctx, request: CopyRequest, given: Origin | undefined): Promise<Created> {
    const deps = this.#deps;
    const { engine, store } = deps;
    const { allowsNetwork, id, isPreview, maxHoldMs, name, project, without } = request;
    await this.#rejectTakenName(ctx, name);
    const [origin, { engineVersion, mountpoints }] = await Promise.all([
      given ?? this.#originOf(ctx, request),
      this.#surroundings(ctx),
    ]);
    const directory = await this.#directoryOf(ctx, request, origin);
    const { parts, restoration } = origin;
    const restoredPath = restoration && restoredPathOf(deps, restoration.pool, id);
    const site = { directory, engineVersion, id, mountpoints, name, restoredPath };
    const plan = await planCopy(ctx, deps, origin, site, without);
    const copy: CopyRecord = {
      id,
      name,
      original: project,
      source: origin.source,
      createdAt: new Date().toISOString(),
      directory,
      volumes: [...plan.clones.values()],
      restoredIn: restoration?.pool,
      held: parts ? [] : [...plan.clones.keys()],
      ports: await choosePorts(origin, plan, await store.all()),
      isKept: false,
    };
    if (isPreview || viewOf(copy, plan).services.length === 0) return { copy, origin, plan };

    await store.save(copy);
    // The lease may have ended before its copy had a record.
    this.#queue.add(id);
    await failPoint('after a copy has got its record');
    const write = async () => {
      const ownImage = await engine.ownImageId(ctx);
      const composeFile = await composeFileOf({ allowsNetwork, copy, engineVersion, origin, ownImage, plan });
      const owner = request.next ? ROOT : (origin.owner ?? ROOT);
      await writeDirectory(ctx, deps, copy, { composeFile, owner, trees: plan.trees });
    };
    const cloning = cloneVolumes(ctx, deps, { clones: plan.clones, copy, maxHoldMs, parts });
    await settleAll([cloning, write()]);
    if (restoration) await createRestored(ctx, deps, id, restoration, plan);
    if (request.next && !ctx.signal.aborted) this.#space.watch(copy);
    return { copy, origin, plan };
  }

  async #surroundings(ctx: Ctx): Promise<Pick<Site, 'engineVersion' | 'mountpoints'>> {
    const { engine, pathMounts, userDisk } = this.#deps;
    const [{ version }, ofDisks] = await Promise.all([engine.info(ctx), userDisk.mountpoints()]);
    const mountpoints = [...new Set([...ofDisks, ...pathMounts.all().map((one) => one.path)])];
    return { engineVersion: version, mountpoints };
  }

  async #originOf(ctx: Ctx, { next, project, snapshot }: CopyRequest): Promise<Origin> {
    const deps = this.#deps;
    parseProjectName(project);
    if (snapshot !== undefined) return snapshotOrigin(ctx, deps, project, snapshot);
    const present = await presentOrigin(ctx, deps, project);
    return next ? withNextVersion(ctx, deps.engine, present, asObject(next)) : present;
  }

  async #directoryOf(ctx: Ctx, { directory, name, next }: CopyRequest, origin: Origin): Promise<string> {
    const { paths } = this.#deps;
    const parent =
      next || origin.directory === '' ? path.join(paths.state, TRIALS) : path.dirname(origin.directory);
    const real = await checkDirectory(ctx, this.#deps, directory ?? path.join(parent, name));
    const used = [
      origin.directory,
      ...origin.places.filter(({ isUnused, kind }) => kind !== 'no data' && !isUnused).map(({ key }) => key),
    ];
    const outer = used.find((one) => path.isAbsolute(one) && one !== '/' && isWithin(real, one));
    if (outer === undefined) return real;
    throw new AppError(
      'conflict',
      `the copy cannot be in ${plain(real)}, because ${plain(outer)} belongs to project ${origin.project}: choose another --directory`,
    );
  }

  async #rejectTakenName(ctx: Ctx, name: string): Promise<void> {
    const { engine, projects, store } = this.#deps;
    if ((await store.find(name)) !== null)
      throw new AppError(
        'conflict',
        `copy ${name} exists already: remove it with "docker openebs project rm ${name}", or choose another name with --as`,
      );
    const collections = ['containers', 'networks', 'volumes'] as const;
    const objects = await Promise.all(collections.map((one) => engine.list(ctx, one, projectFilter(name))));
    const isKnown =
      projects.known().some((one) => one.name === name) || (await projects.findState(name)) !== null;
    if (isKnown || objects.flat().length > 0)
      throw new AppError('conflict', `there is a project ${name} already: choose another name with --as`);
  }
}

function viewOf(copy: CopyRecord, { empty, leftOut, readOnly, services }: CopyPlan): NewCopy {
  const started = services.filter(({ container }) => container.wasRunning);
  return { ...copy, services: started.map(({ container }) => container.service), leftOut, readOnly, empty };
}

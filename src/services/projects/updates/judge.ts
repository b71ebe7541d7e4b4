/**
 * Collects the facts about each new container of a protected project, applies the rule (rule.ts), and writes
 * the manifests of updates.
 */
import type { Ctx } from '../../../context.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { failPoint } from '../../../lib/fail-points.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { yieldToHolds } from '../../../lib/overload.js';
import { RecentMap } from '../../../lib/recent-map.js';
import type { ProjectDeps } from '../deps.js';
import { noteEvent } from '../snapshots/events.js';
import { type Definition, ownVolumeNames } from '../model/definition.js';
import type { Deployment } from '../model/deployment.js';
import { existingDirectories, type Manifest } from '../model/manifest.js';
import { PROJECT_GATHERING, PROJECT_MOVE } from '../move/plan.js';
import { repositoryOf } from '../observation.js';
import type { ProjectLocks } from '../project-locks.js';
import { keptUpdatesOf } from '../model/kept-updates.js';
import { PROJECT_SNAPSHOT } from '../snapshots/snapshot-kind.js';
import type { EarlySnapshot, Started } from './early-snapshot.js';
import {
  beginUpdate,
  type Change,
  type Circumstances,
  describeContainer,
  digestOfFiles,
  isChanged,
  isRoutine,
  joinLastUpdate,
} from './rule.js';
import { type Captured, commitCaptures, savePending } from './snapshots.js';

/** Some new containers of a project. */
export interface Creation {
  /** The stored definition, which does not have them. */
  readonly stored: Definition;
  readonly containers: readonly SavedContainer[];
  readonly areOneOffs: boolean;
  /** The files from which they were created. */
  readonly deployment: Deployment;
  /** Those that may have been taken for them. */
  readonly earlySnapshots: readonly EarlySnapshot[];
}

type Changed = Change & Started;

/** While any other operation of the project runs, its new containers are the plugin's own work. */
const KINDS_WITHOUT_NEW_CONTAINERS = [PROJECT_SNAPSHOT, PROJECT_MOVE, PROJECT_GATHERING];
const REMEMBERED_PULLS = 256;

export class UpdateJudge {
  readonly #deps: ProjectDeps;
  readonly #projectLocks: ProjectLocks;
  /** By project: one change of its updates' manifests at a time. */
  readonly #locks = new KeyedMutex();
  /** By project: one commit of its captures at a time. */
  readonly #commits = new KeyedMutex();
  /** By repository: when an image of it was last pulled or tagged, in ms since 1970. */
  readonly #pulls = new RecentMap<string, number>(REMEMBERED_PULLS);
  /** By `project@snapshot`: the captures of the pending manifests. */
  readonly #captured = new Map<string, Captured>();

  constructor(deps: ProjectDeps, projectLocks: ProjectLocks) {
    this.#deps = deps;
    this.#projectLocks = projectLocks;
  }

  notePull(reference: string, atMs: number): void {
    this.#pulls.set(repositoryOf(reference), atMs);
  }

  /** True until the manifest for which this was taken is complete. */
  needs(early: EarlySnapshot): boolean {
    return [...this.#captured.values()].some((one) => one.early === early);
  }

  /** Returns true if any of the containers belongs to an update. A manifest then shows that, durably. */
  judge(ctx: Ctx, creation: Creation): Promise<boolean> {
    const { containers, earlySnapshots, stored } = creation;
    return this.#locks.run(stored.project, ctx.signal, async () => {
      const isUpdate = await this.#judge(ctx, creation);
      for (const early of earlySnapshots) for (const { id } of containers) early.noteJudged(id);
      return isUpdate;
    });
  }

  /** Completes the pending manifests of a project. Returns false if it has none. */
  complete(ctx: Ctx, project: string): Promise<boolean> {
    return this.#commits.run(project, ctx.signal, () => this.#complete(ctx, project));
  }

  async #complete(ctx: Ctx, project: string): Promise<boolean> {
    const deps = this.#deps;
    // With the lock, because a manifest gets its captures only after it was saved.
    const all = await this.#locks.run(project, ctx.signal, () => this.#listPending(project));
    for (const pending of all) {
      const key = `${project}@${pending.name}`;
      await yieldToHolds(ctx.signal);
      const completion = await commitCaptures(ctx, deps, pending, this.#captured.get(key));
      const { contents } = completion;
      const hasData = await this.#hasData({ ...pending, ...contents });
      const failure = hasData ? completion.failure : undefined;
      await failPoint('after update has committed its captures');
      await this.#locks.run(project, ctx.signal, async () => {
        // More containers may have joined the update meanwhile.
        const { update } = (await deps.store.find(project, pending.name)) ?? {};
        if (update === undefined) return;
        const isLate = completion.isLate || (hasData && (update.isLate || failure !== undefined));
        const complete = { ...pending, ...contents, update: { ...update, isLate, failure } };
        if (!(await deps.store.saveIfStill('pending', { ...complete, state: 'complete' }))) return;
        noteEvent(deps, 'snapshot', complete);
        ctx.log.info({ project, snapshot: pending.name, isLate, failure }, 'saved the snapshot of an update');
      });
      this.#captured.delete(key);
    }
    return all.length > 0;
  }

  /** False if no snapshot of the project could have any data. It cannot be too late then. */
  async #hasData(manifest: Manifest): Promise<boolean> {
    const { smallDirectories = [] } = (await this.#deps.store.findState(manifest.project)) ?? {};
    return [ownVolumeNames(manifest), existingDirectories(manifest), smallDirectories].flat().length > 0;
  }

  /** Also forgets the captures whose manifest a move or `unprotect` has removed. */
  async #listPending(project: string): Promise<Manifest[]> {
    const { manifests } = await this.#deps.store.list(project);
    const pending = manifests.filter(({ state }) => state === 'pending');
    for (const key of this.#captured.keys())
      if (key.startsWith(`${project}@`) && !pending.some(({ name }) => key === `${project}@${name}`))
        this.#captured.delete(key);
    return pending;
  }

  async #judge(ctx: Ctx, creation: Creation): Promise<boolean> {
    const { store } = this.#deps;
    const { containers, earlySnapshots, stored } = creation;
    const { project } = stored;
    if (stored.containers.length === 0 || keptUpdatesOf((await store.findState(project)) ?? {}) === 0)
      return false;
    for (const early of earlySnapshots)
      if (containers.some(({ id }) => early.has(id))) early.former ??= stored;
    const { manifests } = await store.list(project);
    const changed = await this.#findChanged(ctx, creation, manifests);
    if (changed.length === 0) return false;
    // The plugin takes no early snapshot for its own containers, but forgets them when it restarts.
    const isOfUser = earlySnapshots.some((one) => changed.some(({ id }) => one.has(id)));
    if (!isOfUser && (await this.#isOwnWork(ctx, project))) return false;

    // An earlier container that is not judged yet, or is gone already, may have begun this update.
    const unjudgedOf = (one: EarlySnapshot) =>
      one.unjudged().filter(({ id }) => !containers.some((own) => own.id === id));
    const early = earlySnapshots.find(
      (one) => unjudgedOf(one).length > 0 || changed.some(({ id }) => one.has(id)),
    );
    await early?.released;
    const writers = early ? [...changed, ...unjudgedOf(early)] : changed;
    const circumstances: Circumstances = {
      changes: changed,
      files: digestOfFiles(creation.deployment),
      former: stored,
      manifests,
      snapshot: early && { name: early.name, isLate: early.isLateFor(writers) },
      nowMs: Date.now(),
    };
    const joined = joinLastUpdate(circumstances);
    if (joined && (await store.saveIfStill(joined.state, joined))) return true;
    const update = beginUpdate(circumstances);
    const former = early?.former ?? stored;
    const { name } = await savePending(ctx, this.#deps, { former, update, early, manifests });
    if (early) this.#captured.set(`${project}@${name}`, { early, containers: writers });
    await failPoint('after update was noticed');
    return true;
  }

  async #findChanged(
    ctx: Ctx,
    { areOneOffs, containers, deployment, stored }: Creation,
    manifests: readonly Manifest[],
  ): Promise<Changed[]> {
    const files = digestOfFiles(deployment);
    const changed: Changed[] = [];
    for (const container of containers) {
      const { id, image } = container;
      const described = describeContainer(container, areOneOffs);
      if (areOneOffs ? isRoutine(described, files, stored, manifests) : !isChanged(described, stored))
        continue;
      const inspected = await this.#deps.engine.inspect(ctx, 'containers', id);
      // The engine shows the year 1 for a container that has never started.
      const startedAtMs = Date.parse(inspected?.State.StartedAt ?? '');
      changed.push({
        id,
        described,
        pulledAtMs: this.#pulls.get(repositoryOf(image.reference)) ?? 0,
        startedAtMs: startedAtMs > 0 ? startedAtMs : NaN,
      });
    }
    return changed;
  }

  async #isOwnWork(ctx: Ctx, project: string): Promise<boolean> {
    const running = await this.#projectLocks.running(ctx, project);
    return running !== undefined && !KINDS_WITHOUT_NEW_CONTAINERS.includes(running.kind);
  }
}

/**
 * Carries out the commands about the snapshots of Compose projects: checks a request, writes its draft, and
 * begins its operation.
 */
import type { Ctx } from '../../../context.js';
import { imagesUsedBy } from '../../../docker/saved-container.js';
import type { SnapshotCost } from '../../../dataplane/pools/snapshots.js';
import { boundPathsOf } from '../../../docker/container-spec.js';
import { AppError } from '../../../errors.js';
import { parseSnapshotName } from '../../../lib/snapshot-names.js';
import type { OperationKind } from '../../../operations/operation.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { differingFiles, isProvenBy, versionOf } from '../comparison.js';
import { readOnlyPathsOf } from '../places/places.js';
import type { ProjectDeps } from '../deps.js';
import { saveDraft } from './draft.js';
import { releaseImages } from './kept-images.js';
import { type Deployment, isOutside } from '../model/deployment.js';
import { type Definition, imagesOf, ownVolumeNames } from '../model/definition.js';
import { isProjectName, parseProjectName } from '../model/name.js';
import { existingDirectories, type Manifest } from '../model/manifest.js';
import { recognizeContainers } from '../../../docker/compose-objects.js';
import { observeProject, rejectIfJustUpdated, withImages } from '../observation.js';
import { observeProjectVolumes } from '../observed-volumes.js';
import type {
  BegunSnapshot,
  ListedProject,
  ListedSnapshot,
  ProjectRequests,
  ProjectSnapshotRequest,
  ProjectSnapshotView,
  ProjectView,
} from '../project-requests.js';
import { CHECK_MS, ProjectProblems } from './problems.js';
import { ProjectLocks } from '../project-locks.js';
import { ProjectRollbacks } from '../rollback/rollbacks.js';
import { summaryOf } from '../rollback/plan.js';
import { removeSnapshot } from './removal.js';
import { projectSnapshotKind, type ProjectSnapshotParameters } from './snapshot-kind.js';
import { explainRetention } from './retention.js';
import { Updates } from '../updates/updates.js';
import { UsabilityCheck } from './usability.js';

export class ProjectService implements ProjectRequests {
  readonly #deps: ProjectDeps;
  readonly #locks: ProjectLocks;
  readonly #updates: Updates;
  readonly #snapshotKind: OperationKind<ProjectSnapshotParameters>;
  readonly rollbacks: ProjectRollbacks;
  readonly problems: ProjectProblems;

  constructor(life: Ctx, deps: ProjectDeps) {
    this.#deps = deps;
    this.#locks = new ProjectLocks(deps);
    this.#updates = new Updates(life, deps, this.#locks);
    this.#snapshotKind = projectSnapshotKind(deps);
    this.rollbacks = new ProjectRollbacks(deps, this.#locks);
    this.problems = new ProjectProblems(deps);
  }

  /** The kinds of operations that the runner of this host needs. */
  get kinds(): readonly OperationKind[] {
    return [this.#snapshotKind, this.rollbacks.kind];
  }

  /** The parts on which other work on projects builds. */
  get deps(): ProjectDeps {
    return this.#deps;
  }

  /** Other changes of projects must take these locks too. */
  get locks(): ProjectLocks {
    return this.#locks;
  }

  get updates(): Updates {
    return this.#updates;
  }

  async names(ctx: Ctx): Promise<string[]> {
    const { engine, store } = this.#deps;
    const names = new Set((await engine.userContainers(ctx)).flatMap(({ project }) => project ?? []));
    for (const name of (await store.projects()).filter((one) => isProjectName(one) && !names.has(one))) {
      const { damaged, manifests } = await store.outlines(name);
      if (damaged.length > 0 || manifests.some(({ state }) => state === 'complete')) names.add(name);
    }
    return [...names].filter(isProjectName).toSorted();
  }

  async list(ctx: Ctx, project: string): Promise<ListedProject | null> {
    if (!isProjectName(project)) return null;
    const view = await this.describe(ctx, project);
    if (view.containers.length + view.snapshots.length + view.damaged.length === 0) return null;
    const check = new UsabilityCheck(ctx, this.#deps, CHECK_MS);
    return { ...view, snapshots: await this.#listSnapshots(check, project) };
  }

  async describe(ctx: Ctx, project: string): Promise<ProjectView> {
    const { engine, store, node } = this.#deps;
    const isSettled = await this.#updates.settled(ctx, parseProjectName(project));
    const stored = await store.findDefinition(project);
    const observed = await recognizeContainers(ctx, engine, project, stored?.containers ?? []);
    const { containers } = observed;
    const { manifests, damaged } = await store.list(project);
    const snapshots = manifests.filter(({ state }) => state === 'complete');
    const lastContainers = containers.length > 0 ? containers : (stored?.containers ?? []);
    const last = stored?.deployment ?? snapshots.at(-1)?.deployment;
    const { source, home = node } = observed.source.files.length === 0 && last ? last : observed;
    return {
      name: project,
      containers: containers.map(({ name }) => name),
      source,
      home: (await this.#replacesHome(ctx, home, stored)) ? node : home,
      mounted: readOnlyPathsOf(lastContainers),
      version: versionOf(lastContainers),
      snapshots: snapshots.map(viewOf),
      damaged,
      isSavingUpdate: !isSettled || manifests.some(({ state }) => state === 'pending'),
    };
  }

  /** True if the home is gone, or if it is down and a move or a failover has put copies of its files here. */
  async #replacesHome(ctx: Ctx, home: string, stored: Definition | null): Promise<boolean> {
    const { definitions, liveness, node, records } = this.#deps;
    if (home === node || !records.isOfCluster(home)) return true;
    if (stored === null || !isUnavailable(liveness, home)) return false;
    const { files, source } = stored.deployment;
    const here = await definitions.readHere(ctx, { source, mounted: [], more: [] });
    const firstOf = (all: typeof files) => all.find(({ path }) => path === source.files[0])?.copy?.base64;
    return firstOf(files) !== undefined && firstOf(files) === firstOf(here.files);
  }

  async estimate(ctx: Ctx, project: string): Promise<SnapshotCost> {
    const objects = await observeProjectVolumes(ctx, this.#deps, parseProjectName(project));
    return this.#deps.snapshots.estimate(ctx, ownVolumeNames(objects));
  }

  snapshot(ctx: Ctx, request: ProjectSnapshotRequest): Promise<BegunSnapshot> {
    const deps = this.#deps;
    const { project, name, onDisk, periods, maxHoldMs, parent } = request;
    return this.#locks.run(ctx, project, async () => {
      if (name !== undefined) parseSnapshotName(name);
      const deployment = await this.#findDeployment(ctx, project, onDisk);
      const objects = await observeProject(ctx, deps, project, { declared: deployment?.volumes ?? [] });
      if (deployment === null || objects.containers.length + objects.volumes.length === 0)
        throw missingProjectError(project);
      if (periods) await rejectIfJustUpdated(ctx, deps, project);
      const kind = periods ? 'schedule' : 'manual';
      const draft = await saveDraft(ctx, deps, { project, kind, name, periods, objects, deployment });
      const parameters = { project, snapshot: draft.name, maxHoldMs };
      const operation = await this.#locks.begin(ctx, this.#snapshotKind, parameters, parent);
      return { operation, snapshot: viewOf(draft) };
    });
  }

  async remove(ctx: Ctx, project: string, snapshot: string): Promise<void> {
    const deps = this.#deps;
    const before = await deps.store.find(parseProjectName(project), parseSnapshotName(snapshot));
    await this.#locks.run(ctx, project, async () => {
      // Taking the lock has finished a removal that was interrupted.
      if (before?.state === 'removing') return;
      const { damaged } = await deps.store.list(project);
      if (!damaged.includes(snapshot))
        return removeSnapshot(ctx, deps, await deps.store.getComplete(project, snapshot));
      await deps.store.rejectIfNewer(project, snapshot);
      await deps.store.delete(project, snapshot);
      await releaseImages(ctx, deps, project);
    });
  }

  /**
   * Returns the files from which Compose has created the containers. The user may have edited or deleted them
   * since.
   * @param onDisk the files as they are now
   */
  async #findDeployment(
    ctx: Ctx,
    project: string,
    onDisk: Deployment | undefined,
  ): Promise<Deployment | null> {
    const deps = this.#deps;
    if (onDisk === undefined) return this.#storedUnlessSame(ctx, project, undefined);
    const known = (await deps.store.findDefinition(project))?.containers ?? [];
    const { containers } = await recognizeContainers(ctx, deps.engine, project, known);
    const present = await withImages(ctx, deps, onDisk);
    return isProvenBy(present, containers) ? present : this.#storedUnlessSame(ctx, project, present);
  }

  /**
   * Returns the files of the stored definition. If `present` has the same, it counts: it also has their
   * meaning.
   */
  async #storedUnlessSame(
    ctx: Ctx,
    project: string,
    present: Deployment | undefined,
  ): Promise<Deployment | null> {
    const deps = this.#deps;
    const stored = await deps.definitions.capture(ctx, project);
    if (stored === null) return present ?? null;
    // A container reads a mounted file at any time, so its present content counts.
    const { files } = (await deps.definitions.withPresentFiles(ctx, stored)).deployment;
    const deployed = stored.deployment.files.filter(({ mount }) => mount === undefined);
    const mounted = files.filter(
      ({ mount, path }) => mount !== undefined && !deployed.some((one) => one.path === path),
    );
    const isEdited = present === undefined || differingFiles(deployed, present.files).length > 0;
    return isEdited ? { ...stored.deployment, files: [...deployed, ...mounted] } : present;
  }

  async #listSnapshots(check: UsabilityCheck, project: string): Promise<ListedSnapshot[]> {
    const { manifests } = await this.#deps.store.list(project);
    const complete = manifests.filter(({ state }) => state === 'complete');
    const checked = await Promise.all(complete.map(async (one) => [one, await check.of(one)] as const));
    const whyKept = await explainRetention(this.#deps, check, project);
    return checked.map(([one, usability]) => ({ ...viewOf(one), ...usability, whyKept: whyKept(one) }));
  }
}

function viewOf(manifest: Manifest): ProjectSnapshotView {
  const { sequence, notes, rollback, leftBehind = [], containers, deployment } = manifest;
  const images = containers.length > 0 ? containers.flatMap(imagesUsedBy) : imagesOf(manifest);
  return {
    ...summaryOf(manifest),
    sequence,
    rollback,
    notes,
    leftBehind,
    version: versionOf(containers),
    volumes: ownVolumeNames(manifest),
    images: [...new Set(images.map(({ reference }) => reference))],
    directories: existingDirectories(manifest).map(({ path }) => path),
    notesOnPlaces: manifest.notesOnPlaces,
    boundPaths: [...new Set(containers.flatMap(({ spec }) => boundPathsOf(spec)))],
    files: deployment.files.map((file) => ({
      path: file.path,
      realPath: file.realPath,
      isOutside: isOutside(file, deployment),
      isAbsent: file.copy === null,
    })),
  };
}

function missingProjectError(project: string): AppError {
  return new AppError(
    'not_found',
    `this host has no containers or volumes of a Compose project ${project}: "docker openebs project ls" lists the projects`,
  );
}

/** Carries out the requests about the rollback of a project: its plan, its start, and its result. */
import type { Ctx } from '../../../context.js';
import { checkStartup, type Startup } from '../../../docker/startup.js';
import { AppError } from '../../../errors.js';
import type { OperationKind } from '../../../operations/operation.js';
import { rejectChangedPaths } from '../agreed-paths.js';
import type { ProjectDeps } from '../deps.js';
import { saveDraft } from '../snapshots/draft.js';
import { findExchanged } from './exchanges.js';
import { changedFiles } from './files.js';
import { ownVolumeNames, type ProjectObjects, type SavedVolume } from '../model/definition.js';
import { existingDirectories, type Manifest, type RollbackStates } from '../model/manifest.js';
import { withLostFilesOf } from '../model/deployment.js';
import { parseProjectName } from '../model/name.js';
import { findNeighbours, warningsOnNeighbours, warningsOnTags } from './neighbours.js';
import { findNewestData } from './newest-data.js';
import { observeProject, withImages } from '../observation.js';
import type { ProjectLocks } from '../project-locks.js';
import type {
  BegunRollback,
  ProjectRollbackRequest,
  RollbackPlan,
  RollbackRequests,
} from '../project-requests.js';
import { checkRollback, prepareRollback, rejectIfWithoutData, requirePresentVolumes } from './checks.js';
import type { RollbackChoice } from './command.js';
import {
  projectRollbackKind,
  type RollbackParameters,
  rollbackParameters,
  targetOf,
} from './rollback-kind.js';
import {
  fileChanges,
  findDataChanges,
  NO_DATA_CHANGES,
  serviceChanges,
  summaryOf,
  undoneUpdates,
  warningsOnSoftware,
} from './plan.js';
import { asIncoming, findReturningLocals, rolledBackVolumes, setAsideVolumes } from './volume-names.js';
import { knownVolume } from '../snapshots/volume-operations.js';

/** What a new rollback has to do. */
interface Work {
  readonly target: Manifest;
  /** The volumes whose snapshots a failed attempt has consumed. */
  readonly finished: SavedVolume[];
  /** The target without these volumes. */
  readonly rest: Manifest;
  readonly firstKeptAs: string | undefined;
}

export class ProjectRollbacks implements RollbackRequests {
  readonly #deps: ProjectDeps;
  readonly #locks: ProjectLocks;
  readonly kind: OperationKind<RollbackParameters>;

  constructor(deps: ProjectDeps, locks: ProjectLocks) {
    this.#deps = deps;
    this.#locks = locks;
    this.kind = projectRollbackKind(deps);
  }

  async newestData(ctx: Ctx, project: string): Promise<string | null> {
    return (await findNewestData(ctx, this.#deps, parseProjectName(project)))?.name ?? null;
  }

  async plan(ctx: Ctx, request: ProjectRollbackRequest): Promise<RollbackPlan> {
    const deps = this.#deps;
    const { project, keepData = false, dataOnly = false, onDisk } = request;
    const saved = await this.#savedOf(request);
    const running = await this.#findRunning(ctx, request);
    // `begin` inspects the project in any case.
    if (!running && !(await deps.tracker.hasSamePaths(project))) await this.#checkPaths(ctx, project);
    const plan: RollbackPlan = {
      project,
      snapshot: summaryOf(saved),
      keepData,
      dataOnly,
      running,
      updates: [],
      services: [],
      started: startedBy(saved),
      files: fileChanges(dataOnly ? withLostFilesOf(onDisk, saved.deployment) : saved.deployment, onDisk),
      warnings: [],
      ...NO_DATA_CHANGES,
    };
    if (running) return plan;
    const objects = await observeProject(ctx, deps, project);
    const { rest } = await this.#findWork(ctx, saved, request, objects);
    await checkRollback(ctx, deps, rest, objects);
    const data = await findDataChanges(ctx, deps, rest, objects);
    const neighbours = await findNeighbours(ctx, deps, project);
    return {
      ...plan,
      updates: dataOnly ? [] : undoneUpdates((await deps.store.list(project)).manifests, saved),
      services: serviceChanges(objects.containers, rest.containers),
      started: startedBy(rest),
      warnings: [
        ...warningsOnSoftware(saved, request, objects.containers),
        ...(dataOnly ? [] : await warningsOnTags(ctx, deps, rest, neighbours)),
        ...warningsOnNeighbours(neighbours, { target: rest, present: objects, volumes: data.volumes }),
      ],
      ...data,
    };
  }

  async begin(ctx: Ctx, request: ProjectRollbackRequest): Promise<BegunRollback> {
    const deps = this.#deps;
    const { project, snapshot, keepData, dataOnly, home, agreedPaths } = request;
    const running = await this.#findRunning(ctx, request);
    if (running) return running;
    return this.#locks.run(ctx, project, async () => {
      const saved = await this.#savedOf(request);
      await this.#checkPaths(ctx, project);
      const now = await observeProject(ctx, deps, project);
      const { target, rest, finished, firstKeptAs } = await this.#findWork(ctx, saved, request, now);
      const preparations = await prepareRollback(ctx, deps, rest, now);
      const kept = await this.#saveNewerState(ctx, target, request, finished);
      const parameters = {
        project,
        snapshot,
        keepData,
        dataOnly,
        keptAs: kept.name,
        firstKeptAs,
        home,
        agreedPaths,
      };
      const operation = await this.#locks.begin(ctx, this.kind, parameters);
      return { ...begunRollback(operation, { target, kept }, firstKeptAs), preparations };
    });
  }

  checkStartup(ctx: Ctx, containers: readonly string[]): Promise<Startup> {
    return checkStartup(ctx, this.#deps.engine, containers);
  }

  #savedOf({ project, snapshot }: RollbackChoice): Promise<Manifest> {
    return this.#deps.store.getComplete(parseProjectName(project), snapshot);
  }

  /** Docker would follow a changed link when the containers start again. */
  async #checkPaths(ctx: Ctx, project: string): Promise<void> {
    const inspected = await this.#deps.tracker.inspect(ctx, project);
    if (inspected) rejectChangedPaths(inspected);
  }

  async #findWork(
    ctx: Ctx,
    saved: Manifest,
    request: ProjectRollbackRequest,
    now: ProjectObjects,
  ): Promise<Work> {
    if (request.keepData && request.dataOnly)
      throw new AppError('invalid_argument', 'a rollback cannot both keep the data and take only the data');
    if (request.keepData) await requirePresentVolumes(ctx, this.#deps, saved);
    else rejectIfWithoutData(saved);
    const target = targetOf(saved, request, { ...now, deployment: request.onDisk });
    const firstKeptAs = await this.#keptByFailed(ctx, target);
    const finished = firstKeptAs === undefined ? [] : await findExchanged(ctx, this.#deps, target);
    const rest = { ...target, volumes: target.volumes.filter((volume) => !finished.includes(volume)) };
    return { target, rest, finished, firstKeptAs };
  }

  async #findRunning(ctx: Ctx, choice: RollbackChoice): Promise<BegunRollback | null> {
    const { node, operations, store } = this.#deps;
    const { project, snapshot, keepData = false, dataOnly = false } = choice;
    const running = (await operations.runningOf(ctx, this.kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
    if (running?.parameters.snapshot !== snapshot) return null;
    const begun = running.parameters;
    if ((begun.keepData ?? false) !== keepData || (begun.dataOnly ?? false) !== dataOnly) return null;
    const kept = await store.find(project, begun.keptAs);
    // Without that draft, the rollback has failed and is about to end.
    if (kept === null) return null;
    const target = targetOf(await this.#savedOf(choice), choice, kept);
    return begunRollback(running.id, { target, kept }, begun.firstKeptAs);
  }

  /**
   * Saves the draft with what a rollback replaces.
   * @param finished volumes that have the data of the snapshot already
   */
  async #saveNewerState(
    ctx: Ctx,
    target: Manifest,
    { keepData = false, dataOnly = false, onDisk }: ProjectRollbackRequest,
    finished: SavedVolume[],
  ): Promise<Manifest> {
    const deps = this.#deps;
    const { project } = target;
    const found = await observeProject(ctx, deps, project, { required: ownVolumeNames(target) });
    const volumes = found.volumes.filter(({ id }) => !finished.some((one) => one.id === id));
    const incoming = target.volumes.flatMap((volume) => {
      const record = finished.includes(volume) ? null : knownVolume(deps, volume);
      const isOutside = record !== null && !volumes.some(({ id }) => id === record.id);
      return isOutside ? { ...volume, name: record.name } : [];
    });
    const returning = await findReturningLocals(ctx, deps, target);
    const deployment = await withImages(ctx, deps, onDisk);
    const objects = { ...found, volumes };
    const restored = existingDirectories(target);
    return saveDraft(ctx, deps, {
      project,
      kind: 'rollback',
      rollback: { snapshot: target.name, keepData, dataOnly },
      objects,
      deployment,
      incoming: [...incoming, ...returning.map((one) => asIncoming(target, one))],
      setAside: ownVolumeNames(target),
      finished,
      restored,
    });
  }

  /**
   * Returns the snapshot with the newer data if the last rollback has failed after it had replaced that data.
   */
  async #keptByFailed(ctx: Ctx, { project, name: target }: Manifest): Promise<string | undefined> {
    const newest = await this.#locks.newest(ctx, project);
    const { data: failed } = rollbackParameters.safeParse(newest?.parameters);
    if (failed === undefined || newest?.state === 'succeeded') return undefined;
    const kept = await this.#deps.store.find(project, failed.firstKeptAs ?? failed.keptAs);
    return kept?.name === target ? undefined : kept?.name;
  }
}

function startedBy({ containers }: Manifest): string[] {
  return containers.filter(({ wasRunning }) => wasRunning).map(({ name }) => name);
}

function begunRollback(
  operation: string,
  rollback: RollbackStates,
  firstKeptAs: string | undefined,
): BegunRollback {
  const { kept, target } = rollback;
  const { containers, deployment } = target;
  const missing = (deployment.services ?? []).filter(
    ({ name, isDefault }) => isDefault && !containers.some(({ service }) => service === name),
  );
  const volumes = rolledBackVolumes(rollback).map(({ name }) => name);
  const unchangedVolumes = rolledBackVolumes(rollback)
    .filter(({ id, lacksSnapshot }) => lacksSnapshot === true || kept.finished?.some((one) => one.id === id))
    .map(({ name }) => name);
  return {
    operation,
    preparations: [],
    volumes: volumes.filter((name) => !unchangedVolumes.includes(name)),
    unchangedVolumes,
    skippedVolumes: ownVolumeNames(target).filter((name) => !volumes.includes(name)),
    setAside: setAsideVolumes(rollback),
    keptAs: kept.name,
    firstKeptAs,
    changedFiles: changedFiles(rollback).map(({ path }) => path),
    started: startedBy(target),
    missingServices: missing.map(({ name }) => name),
  };
}

/** Carries out the requests about the rollback of a project: checks them, and begins the operation. */
import type { Ctx } from '../../context.js';
import type { SavedFile } from '../../dataplane/user-files/shapes.js';
import { observeContainers } from '../../docker/compose-objects.js';
import type { OperationKind } from '../../operations/operation.js';
import { rejectChangedPaths } from './agreed-paths.js';
import type { ProjectDeps } from './deps.js';
import { saveDraft } from './draft.js';
import { findExchanged } from './exchanges.js';
import { findRollbackToFinish } from './interrupted-rollback.js';
import { ownVolumeNames, type SavedVolume } from './model/definition.js';
import { type Deployment, isOutside } from './model/deployment.js';
import { existingDirectories, type Manifest } from './model/manifest.js';
import { parseProjectName } from './model/name.js';
import { observeProject, withImages } from './observation.js';
import type { ProjectLocks } from './project-locks.js';
import type {
  BegunRollback,
  OutsideChange,
  ProjectRollbackRequest,
  RollbackRequests,
} from './project-requests.js';
import type { RollbackStates } from './replacement.js';
import { prepareRollback } from './rollback-checks.js';
import { findUnrestorable } from './rollback-directories.js';
import {
  confirmFiles,
  FILES_CHECK,
  FILES_HANDOVER,
  projectRollbackKind,
  type RollbackParameters,
  rollbackParameters,
} from './rollback-kind.js';
import { rolledBackVolumes, setAsideVolumes } from './volume-names.js';
import { knownVolume } from './volume-operations.js';

export class ProjectRollbacks implements RollbackRequests {
  readonly #deps: ProjectDeps;
  readonly #locks: ProjectLocks;
  readonly kind: OperationKind<RollbackParameters>;

  constructor(deps: ProjectDeps, locks: ProjectLocks) {
    this.#deps = deps;
    this.#locks = locks;
    this.kind = projectRollbackKind(deps);
  }

  async findOutsideChanges({ project, snapshot, onDisk }: ProjectRollbackRequest): Promise<OutsideChange[]> {
    const { deployment } = await this.#deps.store.getComplete(parseProjectName(project), snapshot);
    const isSame = ({ copy, path }: SavedFile) =>
      onDisk.files.some((one) => one.path === path && one.copy?.base64 === copy?.base64);
    return deployment.files
      .filter((file) => isOutside(file, deployment) && !isSame(file))
      .map(({ copy, path, realPath }) => ({ path, realPath, action: copy === null ? 'delete' : 'write' }));
  }

  async findUnrestorable(ctx: Ctx, project: string, snapshot: string): Promise<string[]> {
    return findUnrestorable(
      ctx,
      this.#deps,
      await this.#deps.store.getComplete(parseProjectName(project), snapshot),
    );
  }

  async begin(ctx: Ctx, { project, snapshot, onDisk }: ProjectRollbackRequest): Promise<BegunRollback> {
    const deps = this.#deps;
    const running = await this.#runningRollback(ctx, parseProjectName(project), snapshot);
    if (running) return running;
    return this.#locks.run(ctx, project, async () => {
      const target = await this.#deps.store.getComplete(project, snapshot);
      // Docker would follow a changed link when the containers start again.
      const inspected = await deps.tracker.inspect(ctx, project);
      if (inspected) rejectChangedPaths(inspected);
      const interruption = await findRollbackToFinish(ctx, deps, target, onDisk);
      if (interruption) {
        const { operation, firstKeptAs } = interruption;
        return { ...begunRollback(operation, interruption, firstKeptAs), lacksOnlyFiles: true };
      }
      const firstKeptAs = await this.#keptByFailed(ctx, target);
      // The failed rollback may have consumed snapshots. This one skips those volumes, and completes the
      // rest.
      const finished = firstKeptAs === undefined ? [] : await findExchanged(ctx, deps, target);
      const rest = { ...target, volumes: target.volumes.filter((volume) => !finished.includes(volume)) };
      const preparations = await prepareRollback(
        ctx,
        deps,
        rest,
        await observeContainers(ctx, deps.engine, project),
      );
      const kept = await this.#saveNewerState(ctx, target, onDisk, finished);
      const parameters = { project, snapshot, keptAs: kept.name, firstKeptAs };
      const operation = await this.#locks.begin(ctx, this.kind, parameters);
      return { ...begunRollback(operation, { target, kept }, firstKeptAs), preparations };
    });
  }

  confirmFiles(ctx: Ctx, project: string, operation: string): Promise<void> {
    return confirmFiles(ctx, this.#deps, parseProjectName(project), operation);
  }

  async #runningRollback(ctx: Ctx, project: string, snapshot: string): Promise<BegunRollback | null> {
    const { node, operations } = this.#deps;
    const running = (await operations.runningOf(ctx, this.kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
    if (running?.parameters.snapshot !== snapshot) return null;
    const begun = running.parameters;
    const [target, kept] = [
      await this.#deps.store.getComplete(project, snapshot),
      await this.#deps.store.find(project, begun.keptAs),
    ];
    // Without that draft, the rollback has failed and is about to end.
    return kept && begunRollback(running.id, { target, kept }, begun.firstKeptAs);
  }

  /**
   * Saves the draft with what a rollback replaces.
   * @param finished volumes that have the data of the snapshot already
   */
  async #saveNewerState(
    ctx: Ctx,
    target: Manifest,
    onDisk: Deployment,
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
    const deployment = await withImages(ctx, deps, onDisk);
    const objects = { ...found, volumes };
    const restored = existingDirectories(target);
    return saveDraft(ctx, deps, {
      project,
      kind: 'rollback',
      objects,
      deployment,
      incoming,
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
    if (failed === undefined || newest?.state === 'succeeded' || newest?.step === FILES_CHECK)
      return undefined;
    const kept = await this.#deps.store.find(project, failed.firstKeptAs ?? failed.keptAs);
    return kept?.name === target ? undefined : kept?.name;
  }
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
    lacksOnlyFiles: false,
    preparations: [],
    volumes: volumes.filter((name) => !unchangedVolumes.includes(name)),
    unchangedVolumes,
    skippedVolumes: ownVolumeNames(target).filter((name) => !volumes.includes(name)),
    setAside: setAsideVolumes(rollback),
    keptAs: kept.name,
    firstKeptAs,
    handover: FILES_HANDOVER,
    lastStep: FILES_CHECK,
    files: deployment.files,
    missingServices: missing.map(({ name }) => name),
  };
}

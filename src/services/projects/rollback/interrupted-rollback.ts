/**
 * Follows up on a rollback whose command was killed. The plugin has finished the data and the containers, but
 * cannot write the files.
 *
 * The only state here is a note on this host, which the last step of the rollback leaves. The user ends it in
 * one of two ways, each with a function below: by repeating the rollback, or by a snapshot of the changed
 * project.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { few } from '../../../lib/text.js';
import { areSameContainers, differingFiles } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import type { InterruptedRollback } from '../store.js';
import type { RollbackStates } from '../model/manifest.js';
import type { Deployment } from '../model/deployment.js';
import type { ProjectRollbackRequest } from '../project-requests.js';
import { observeContainers } from '../../../docker/compose-objects.js';

/** An interrupted rollback, and what has happened since. */
export interface Interruption extends InterruptedRollback, RollbackStates {
  readonly project: string;
  /** The paths of the files that the command would have changed. */
  readonly unrestoredFiles: readonly string[];
  /** True while the project has the containers of the snapshot. */
  readonly lacksOnlyFiles: boolean;
}

/** Returns null if there is none, or if one of its two snapshots was removed. */
export async function findInterruption(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
): Promise<Interruption | null> {
  const noted = await deps.store.findInterruptedRollback(project);
  if (!noted) return null;
  const target = await deps.store.find(project, noted.snapshot);
  const kept = await deps.store.find(project, noted.keptAs);
  if (!target || !kept) return null;
  const { containers } = await observeContainers(ctx, deps.engine, project);
  return {
    ...noted,
    project,
    target,
    kept,
    unrestoredFiles: differingFiles(target.deployment.files, kept.deployment.files),
    lacksOnlyFiles: areSameContainers(containers, target.containers),
  };
}

/**
 * Returns the interruption that a rollback to this snapshot only has to finish. It must not roll the data
 * back again: the project may have written new data since.
 * @throws `conflict` if that would overwrite a version of a file that no snapshot has
 */
export async function findRollbackToFinish(
  ctx: Ctx,
  deps: ProjectDeps,
  { project, snapshot, keepData, dataOnly, onDisk }: ProjectRollbackRequest,
): Promise<Interruption | null> {
  if (dataOnly) return null;
  const interruption = await findInterruption(ctx, deps, project);
  if (interruption?.snapshot !== snapshot || !interruption.lacksOnlyFiles) return null;
  // The user now wants the data too.
  if (interruption.keepData && !keepData) return null;
  rejectEditedFiles(interruption, onDisk);
  return interruption;
}

function rejectEditedFiles({ kept, target }: Interruption, { files }: Deployment): void {
  const toOverwrite = differingFiles(target.deployment.files, files);
  const present = files.filter(({ copy, path }) => copy !== null && toOverwrite.includes(path));
  const edited = differingFiles(present, kept.deployment.files);
  if (edited.length === 0) return;
  throw new AppError(
    'conflict',
    `${few(edited)} was edited after the rollback of project ${target.project} was interrupted, and no snapshot has that version: ` +
      'rename the file, and repeat the command',
  );
}

/** With a manual snapshot, the user accepts a project whose containers have changed since. */
export async function settleAtSnapshot(ctx: Ctx, deps: ProjectDeps, project: string): Promise<void> {
  const interruption = await findInterruption(ctx, deps, project);
  if (interruption && !interruption.lacksOnlyFiles) await deps.store.deleteInterruptedRollback(project);
}

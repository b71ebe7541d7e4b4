/**
 * Follows up on a rollback whose command was killed. The plugin has finished the data and the containers, but
 * cannot write the files.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { few } from '../../lib/text.js';
import { areSameContainers, differingFiles } from './comparison.js';
import type { ProjectDeps } from './deps.js';
import type { InterruptedRollback } from './manifest-files.js';
import type { Configuration } from './manifest.js';
import { observeContainers } from './observation.js';
import type { RollbackStates } from './replacement.js';
import {
  describeUnrestoredFiles,
  FILES_CHECK,
  PROJECT_ROLLBACK,
  withRestoredFiles,
} from './rollback-kind.js';

/** An interrupted rollback, and what has happened since. */
export interface Interruption extends InterruptedRollback, RollbackStates {
  /** The paths of the files that the command would have changed. */
  readonly files: readonly string[];
  /** True while the project has the containers of the snapshot. */
  readonly lacksOnlyFiles: boolean;
}

/** Returns null if there is none, or if one of its two snapshots was removed. */
export async function findInterruption(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
): Promise<Interruption | null> {
  const noted = await deps.files.findInterruptedRollback(project);
  const target = noted && (await deps.files.find(project, noted.snapshot));
  const kept = noted && (await deps.files.find(project, noted.keptAs));
  if (!noted || !target || !kept) return null;
  const { containers } = await observeContainers(ctx, deps, project);
  return {
    ...noted,
    target,
    kept,
    files: differingFiles(target.deployment.files, kept.deployment.files),
    lacksOnlyFiles: areSameContainers(containers, target.containers),
  };
}

/** Records that the files are restored. The operation may be running, ended or expired. */
export async function confirmFiles(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  operation: string,
): Promise<void> {
  const { files, operations } = deps;
  const confirm = () =>
    operations.change(ctx, operation, (now) =>
      now.kind === PROJECT_ROLLBACK ? withRestoredFiles(now) : now,
    );
  if ((await operations.find(ctx, operation)) !== null) {
    const { state, step } = await confirm();
    // The last step may have read the record before this change, so this confirms again after the end.
    if (state === 'running' && step === FILES_CHECK) await operations.awaitEnd(ctx, operation).then(confirm);
  }
  await files.deleteInterruptedRollback(project);
}

/**
 * Checks that finishing the rollback overwrites only file versions that one of its snapshots has.
 * @throws `conflict`
 */
export function rejectEditedFiles({ kept, target }: Interruption, { files }: Configuration): void {
  const overwritten = differingFiles(target.deployment.files, files);
  const present = files.filter(({ copy, path }) => copy !== null && overwritten.includes(path));
  const edited = differingFiles(present, kept.deployment.files);
  if (edited.length === 0) return;
  throw new AppError(
    'conflict',
    `${few(edited)} was edited after the rollback of project ${target.project} was interrupted, and no snapshot has that version: ` +
      'rename the file, and repeat the command',
  );
}

/**
 * Handles an interrupted rollback before `compose up`. If the user has edited the files since, the rollback
 * counts as finished.
 * @throws `conflict` if Compose is about to apply the files that the rollback should have replaced
 */
export async function settleBeforeUpdate(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  { files }: Configuration,
): Promise<void> {
  const interruption = await findInterruption(ctx, deps, project);
  if (interruption === null) return;
  const { kept, operation, target } = interruption;
  const isRepeated = differingFiles(files, kept.deployment.files).length === 0;
  if (isRepeated && interruption.files.length > 0)
    throw new AppError(
      'conflict',
      `the rollback of project ${project} was interrupted: ${describeUnrestoredFiles(target, interruption.files)}`,
    );
  await confirmFiles(ctx, deps, project, operation);
}

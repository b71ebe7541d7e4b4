/** Finds what `status` must say about the snapshots and rollbacks of the projects of this host. */
import type { Ctx } from '../../context.js';
import { describeDataRecovery } from '../../lib/snapshot-names.js';
import { few } from '../../lib/text.js';
import { versionOf } from './comparison.js';
import type { ProjectDeps } from './deps.js';
import { findInterruption } from './interrupted-rollback.js';
import type { Manifest } from './model/manifest.js';
import type { ProjectProblem } from './project-requests.js';
import { rollbackCommand } from './rollback-command.js';
import { describeRolledBack } from './rollback-kind.js';
import { defaultSnapshot } from './rollback-target.js';
import type { UsabilityCheck } from './usability.js';

const FAILED_UPDATE_MS = 24 * 3_600_000;

/**
 * Returns the problems of one project. It checks two snapshots: the default target of a rollback, and the one
 * that undoes the last rollback.
 */
export async function problemsOf(
  ctx: Ctx,
  deps: ProjectDeps,
  check: UsabilityCheck,
  project: string,
): Promise<ProjectProblem[]> {
  const { manifests, damaged } = await deps.store.list(project);
  const complete = manifests.filter(({ state }) => state === 'complete');
  const snapshots = complete.map((one) => ({ ...one, version: versionOf(one.containers) }));
  const version = versionOf((await deps.store.findDefinition(project))?.containers ?? []);
  const reliedOn = [
    defaultSnapshot({ snapshots, version }, Date.now()),
    complete.findLast(({ kind }) => kind === 'rollback'),
  ].filter((manifest) => manifest !== undefined);
  const ofSnapshots = await Promise.all(reliedOn.map((manifest) => snapshotProblems(check, manifest)));
  const ofFiles = damaged.map((name): ProjectProblem => ({
    project,
    kind: 'snapshot',
    what: `snapshot ${name} cannot be used: its file in /var/lib/openebs/projects/${project} is damaged`,
    todo: `to list the other snapshots: docker openebs snapshot ls -p ${project}`,
  }));
  const ofRollback = await rollbackProblems(ctx, deps, project);
  return [...ofRollback, ...updateProblems(complete), ...ofSnapshots.flat(), ...ofFiles];
}

/** A rollback, a snapshot by hand or the next update ends it, and so does a day without any of them. */
function updateProblems(complete: readonly Manifest[]): ProjectProblem[] {
  const last = complete.findLast(({ kind }) => kind !== 'schedule');
  if (last?.update?.failure === undefined || Date.now() - Date.parse(last.createdAt) > FAILED_UPDATE_MS)
    return [];
  const { createdAt, project, update } = last;
  const what = `the update of ${few(update.services)} at ${createdAt} has no snapshot of its data: ${last.update.failure}`;
  const todo =
    `if the project works, accept it as it is: docker openebs snapshot create -p ${project}. ` +
    `Otherwise, see how far you can go back: docker openebs snapshot ls -p ${project}`;
  return [{ project, kind: 'update', what, todo }];
}

async function snapshotProblems(check: UsabilityCheck, manifest: Manifest): Promise<ProjectProblem[]> {
  const { kind, name, project } = manifest;
  const { intactParts, blockers, usable, warnings } = await check.of(manifest);
  // Other findings report a host or a pool that does not answer.
  if (usable === 'unknown' || blockers.length + warnings.length === 0) return [];
  const which =
    kind === 'rollback'
      ? `snapshot ${name}, which has the state before the last rollback,`
      : `snapshot ${name}, to which a rollback would go,`;
  const what =
    usable === 'no'
      ? `${which} cannot be used: ${[...blockers, ...warnings].join('; ')}`
      : `${which} is at risk: ${warnings.join('; ')}`;
  const removal = `If you no longer need its data, delete it: docker openebs snapshot rm -p ${project} ${name}`;
  const todo = usable === 'no' ? [describeDataRecovery(intactParts), removal].filter(Boolean).join('. ') : '';
  return [{ project, kind: 'snapshot', what, todo }];
}

async function rollbackProblems(ctx: Ctx, deps: ProjectDeps, project: string): Promise<ProjectProblem[]> {
  const interruption = await findInterruption(ctx, deps, project);
  if (interruption === null || interruption.unrestoredFiles.length === 0) return [];
  const { keepData, lacksOnlyFiles, snapshot, unrestoredFiles } = interruption;
  const what = `its rollback to ${snapshot} was interrupted, and has not restored ${few(unrestoredFiles)}`;
  const rollback = rollbackCommand(interruption);
  if (lacksOnlyFiles) {
    const risk = `Only ${describeRolledBack(interruption)}, so "docker compose up" would repeat the update`;
    return [{ project, kind: 'rollback', what: `${what}. ${risk}`, todo: `restore the files: ${rollback}` }];
  }
  const todo =
    `to roll back again${keepData ? '' : ', also the data'}: ${rollback}. ` +
    `To keep the project as it is now: docker openebs snapshot create -p ${project}`;
  return [{ project, kind: 'rollback', what: `${what}. Its containers have changed since`, todo }];
}

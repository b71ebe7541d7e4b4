/** Lets a project run on its old host again after its move has failed or was canceled. It can be repeated. */
import type { Ctx } from '../../../context.js';
import { hasCode, isTemporary } from '../../../errors.js';
import { stopContainers } from '../../../docker/lifecycle.js';
import { failPoint } from '../../../lib/fail-points.js';
import { few } from '../../../lib/text.js';
import type { RunningOperation } from '../../../operations/operation.js';
import { describeLeftGuards } from '../../../volumes/paths/guards.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { releaseSentImages } from '../snapshots/kept-images.js';
import { isRunning, type SavedContainer } from '../../../docker/saved-container.js';
import { observeContainers } from '../../../docker/compose-objects.js';
import { mountedVolumesOf, removeProject } from '../sending/packing.js';
import { pathsRoute, projectPathsOf, setPaths } from '../sending/path-mounts.js';
import { untilMountable } from '../sending/routes.js';
import { isUpdated } from './changes.js';
import { findPlan, inSituation, type Plan, savePlan } from './plan.js';
import type { FailoverHooks } from '../extension.js';
import type { ProjectDeps } from '../deps.js';
import { volumesNotOn } from './volume-moves.js';

/**
 * Cleans up both hosts. Volumes that have moved stay on the new host, because moving them back would prolong
 * the downtime.
 */
export async function undoMove(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  operation: RunningOperation<unknown>,
): Promise<void> {
  const plan = await findPlan(deps, project);
  if (plan === null) return;
  const [here, there] = [deps.records.nodeName(deps.node), deps.records.nodeName(plan.node)];
  const successor = (await failoverOf(deps)?.successorOf(ctx, project)) ?? null;
  const isThere =
    plan.phase === 'moved' ||
    (plan.phase === 'starting' && (successor === plan.node || !(await clearNewHost(ctx, deps, plan))));
  if (isThere || successor !== null) {
    const host = deps.records.nodeName(successor ?? plan.node);
    await abandonHere(ctx, deps, plan, operation);
    await operation.remark(
      ctx,
      `project ${project} stays on host ${host}, but stopped containers, snapshots or files of it may still be on host ${here}`,
    );
    await deps.store.deleteMove(project);
    return;
  }
  if (plan.phase !== 'copying') await deps.tracker.reclaim(ctx, project);
  const remarks =
    plan.phase === 'copying'
      ? [`project ${project} stays on host ${here}`]
      : await returnHere(ctx, deps, plan, operation);
  const paths =
    plan.phase === 'copying' ? [] : projectPathsOf(plan.definition).volumes.map(({ path }) => path);
  await operation.remark(ctx, ...remarks, ...describeLeftGuards(paths, there));
  if (deps.records.isOfCluster(plan.node) && !isUnavailable(deps.liveness, plan.node))
    await releaseSentImages(ctx, deps.hosts.engineOf(plan.node), project).catch(unlessRefused);
  await deps.store.deleteMove(project);
}

export function failoverOf({ reports }: ProjectDeps): FailoverHooks | undefined {
  return reports.extensions.find(({ failover }) => failover)?.failover;
}

/** Gives up the paths and the suspended containers of a project that runs on its new host. */
export async function abandonHere(
  ctx: Ctx,
  deps: ProjectDeps,
  { definition: { containers, project } }: Plan,
  operation: RunningOperation<unknown>,
): Promise<void> {
  // Somebody may have started one since the stop, and it would keep its path.
  await stopContainers(ctx, deps.engine, containers);
  await setPaths(ctx, deps, { project, volumes: [] });
  await operation.containers.handOver(ctx);
}

/**
 * While the new host may have the project, any error is retried. Otherwise the project would stay stopped for
 * good.
 */
export async function isUndoRetried(deps: ProjectDeps, project: string, reason: unknown): Promise<boolean> {
  if (isTemporary(reason)) return true;
  const plan = await findPlan(deps, project).catch(() => null);
  return plan?.phase === 'starting';
}

/**
 * Waits for a new host that is unavailable, because the project may run there, unless a failover can take
 * the project from it.
 * @returns false if somebody has updated the project there, so that it must stay
 */
async function clearNewHost(ctx: Ctx, deps: ProjectDeps, plan: Plan): Promise<boolean> {
  const { node, definition, newVolumes } = plan;
  const host = deps.records.nodeName(node);
  try {
    if (
      deps.records.isOfCluster(node) &&
      !(await failoverOf(deps)?.takeBack(ctx, definition.project, node))
    ) {
      const engine = deps.hosts.engineOf(node);
      const { containers } = await observeContainers(ctx, engine, definition.project);
      if (isUpdated(definition.containers, containers)) return false;
      await removeProject(ctx, engine, { ...definition, containers });
      if (projectPathsOf(definition).volumes.length > 0)
        await deps.link.request(ctx, node, pathsRoute, { project: definition.project, volumes: [] });
      // Another driver might delete data that both hosts share.
      const created = definition.volumes.filter(
        ({ name, spec }) => newVolumes.includes(name) && spec.Driver === 'local',
      );
      for (const { name } of created) await engine.remove(ctx, 'volumes', name).catch(unlessRefused);
    }
  } catch (cause) {
    inSituation(
      `project ${definition.project} may run on host ${host}, so it stays stopped here until that host has removed it`,
    )(cause);
  }
  await failPoint('after project has cleared the new host');
  await savePlan(deps, { ...plan, phase: 'stopping' }).catch(
    inSituation(
      `project ${definition.project} stays stopped until host ${deps.records.nodeName(deps.node)} can write to its disk`,
    ),
  );
  return true;
}

/** If the engine refuses a removal, the rest of the undo must still run. */
function unlessRefused(reason: unknown): void {
  if (!hasCode(reason, 'conflict', 'internal', 'invalid_argument')) throw reason;
}

/** Resumes the project on this host. Returns a sentence for each container that does not run. */
export async function runHere(
  ctx: Ctx,
  deps: ProjectDeps,
  { definition }: Plan,
  { containers }: RunningOperation<unknown>,
): Promise<string[]> {
  const stopped: SavedContainer[] = [];
  for (const one of definition.containers) {
    const now = await deps.engine.inspect(ctx, 'containers', one.name);
    // One with another ID is a user's, or an earlier attempt has created it and it is still suspended.
    if (now === null || (now.Id === one.id && !isRunning(now))) stopped.push(one);
  }
  // An earlier move, whose record is lost, may have suspended them.
  await containers.suspend(ctx, stopped, { withoutRestart: stopped });
  await untilMountable(ctx, deps, mountedVolumesOf(definition));
  return containers.resume(ctx);
}

/** Returns what users must know. */
async function returnHere(
  ctx: Ctx,
  deps: ProjectDeps,
  plan: Plan,
  operation: RunningOperation<unknown>,
): Promise<string[]> {
  const { definition, node } = plan;
  const { project } = definition;
  const [here, there] = [deps.records.nodeName(deps.node), deps.records.nodeName(node)];
  const problems = await runHere(ctx, deps, plan, operation);
  const outcome =
    problems.length === 0
      ? `project ${project} runs on host ${here} again`
      : `project ${project} is on host ${here} again, but ${problems.join('. Also, ')}`;
  const notThere = await volumesNotOn(ctx, deps, definition, node);
  const moved = (await volumesNotOn(ctx, deps, definition, deps.node)).filter(
    (name) => !notThere.includes(name),
  );
  if (moved.length === 0) return [outcome];
  return [
    outcome,
    `host ${there} now stores ${few(moved)}, so the project needs both hosts. Repeat the move, or bring the data back with "docker openebs project move ${project} ${here}"`,
  ];
}

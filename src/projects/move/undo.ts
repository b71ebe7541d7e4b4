/** Lets a project run on its old host again after its move has failed or was canceled. It can be repeated. */
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { few } from '../../lib/text.js';
import type { RunningOperation } from '../../operations/operation.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import { releaseSentImages } from '../kept-images.js';
import { startAgain, switchRestartPolicies } from '../lifecycle.js';
import { observeContainers } from '../observation.js';
import { mountedVolumesOf, removeProject } from '../sending/parcel.js';
import { untilMountable } from '../sending/routes.js';
import { findPlan, type MoveDeps, type Plan, savePlan } from './plan.js';
import { endVolumeMoves, volumesNotOn } from './volume-moves.js';

/** Cleans up both hosts. Volumes that have moved stay on the new host, because the way back would keep the project stopped. */
export async function undoMove(
  ctx: Ctx,
  deps: MoveDeps,
  project: string,
  operation: RunningOperation<unknown>,
): Promise<void> {
  const plan = await findPlan(deps, project);
  if (plan === null) return;
  const [here, there] = [deps.records.nodeName(deps.node), deps.records.nodeName(plan.node)];
  if (plan.phase === 'arrived') {
    await operation.remark(
      ctx,
      `project ${project} runs on host ${there}, but snapshots or files of it may still be on host ${here}`,
    );
    await deps.files.deleteMove(project);
    return;
  }
  if (plan.phase === 'starting') await clearNewHost(ctx, deps, plan);
  await endVolumeMoves(ctx, deps, operation);
  const remarks =
    plan.phase === 'copying' ? [`project ${project} stays on host ${here}`] : await runHere(ctx, deps, plan);
  await operation.remark(ctx, remarks.join('. '));
  if (deps.records.isOfCluster(plan.node) && !isUnavailable(deps.liveness, plan.node))
    await releaseSentImages(ctx, { engine: deps.hosts.engineOf(plan.node) }, project).catch(unlessRefused);
  await deps.files.deleteMove(project);
}

/** Waits for a new host that is unavailable, because the project may run there. */
async function clearNewHost(ctx: Ctx, deps: MoveDeps, plan: Plan): Promise<void> {
  const { node, parcel, newVolumes } = plan;
  const host = deps.records.nodeName(node);
  try {
    if (deps.records.isOfCluster(node)) {
      const engine = deps.hosts.engineOf(node);
      const { containers } = await observeContainers(ctx, { ...deps, engine }, parcel.project);
      await removeProject(ctx, engine, { ...parcel, containers });
      for (const name of newVolumes) await engine.remove(ctx, 'volumes', name).catch(unlessRefused);
    }
  } catch (cause) {
    const { code, message } = AppError.from(cause);
    const text = `project ${parcel.project} may run on host ${host}, so it stays stopped here until that host has removed it: ${message}`;
    throw new AppError(code, text, { cause });
  }
  await failPoint('after project has cleared the new host');
  await savePlan(deps, { ...plan, phase: 'stopping' });
}

/** What an engine refuses to remove must not keep the rest from being undone. */
function unlessRefused(reason: unknown): void {
  if (!hasCode(reason, 'conflict', 'internal', 'invalid_argument')) throw reason;
}

/** Returns what users must know. */
async function runHere(ctx: Ctx, deps: MoveDeps, { parcel, node }: Plan): Promise<string[]> {
  const { project, containers } = parcel;
  const [here, there] = [deps.records.nodeName(deps.node), deps.records.nodeName(node)];
  await untilMountable(ctx, deps, mountedVolumesOf(parcel));
  await switchRestartPolicies(ctx, deps.engine, containers, 'on');
  const outcome = await startAgain(ctx, deps.engine, containers).then(
    () => `project ${project} runs on host ${here} again`,
    (reason: unknown) => {
      if (!hasCode(reason, 'conflict', 'internal')) throw reason;
      return `project ${project} is on host ${here} again, but does not run: ${reason.message.trim()}`;
    },
  );
  const notThere = await volumesNotOn(ctx, deps, parcel, node);
  const moved = (await volumesNotOn(ctx, deps, parcel, deps.node)).filter((name) => !notThere.includes(name));
  if (moved.length === 0) return [outcome];
  return [
    outcome,
    `Host ${there} now stores ${few(moved)}: repeat the move, or run "docker openebs volume move NAME ${here} --restart" for each`,
  ];
}

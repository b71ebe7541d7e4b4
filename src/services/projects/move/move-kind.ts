/**
 * The operation that moves a project to another host. The old host runs all of it, and uses the engine of the
 * new one.
 *
 * INVARIANTS
 * - The containers on the old host are stopped, and lose their restart policy, before any container is
 *   created on the new host.
 * - They start again only after the engine of the new host has confirmed that it has none, or after that host
 *   has left the cluster, or has been evicted as in a failover.
 * - A project that somebody has updated on the new host stays there: the old containers may not understand
 *   its data any more.
 * - The old containers are removed only after the project has run on the new host. Until then they keep their
 *   logs and their own files.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { announceNewHost } from '../sending/announcement.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { few } from '../../../lib/text.js';
import {
  type OperationKind,
  type OperationStep,
  RETRY_ALWAYS,
  type RunningOperation,
} from '../../../operations/operation.js';
import { releaseImages, releaseSentImages } from '../snapshots/kept-images.js';
import { startContainers } from '../../../docker/lifecycle.js';
import { checkOwnFiles, readOwnFiles, writeOwnFiles } from '../../../docker/own-files.js';
import { awaitStartup } from '../../../docker/startup.js';
import { type Definition, imagesOf, ownVolumeNames } from '../model/definition.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { hasMembers, observeContainers } from '../../../docker/compose-objects.js';
import { sendImages, withImageIds } from '../sending/images.js';
import type { DockerClient } from '../../../docker/client.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { mountedVolumesOf, packProject, removeProject, unpackProject } from '../sending/packing.js';
import { sendDirectory } from '../sending/own-directories.js';
import { pathsRoute, projectPathsOf } from '../sending/path-mounts.js';
import { introduceVolumes } from '../sending/volume-labels.js';
import { sendHistory, volumesRoute } from '../sending/routes.js';
import { readComposeTexts, withoutAutomaticSubnets } from '../sending/subnets.js';
import { isUpdatedThere } from './changes.js';
import {
  findPlan,
  inSituation,
  makePlan,
  type Plan,
  PROJECT_GATHERING,
  PROJECT_MOVE,
  savePlan,
} from './plan.js';
import type { ProjectDeps } from '../deps.js';
import { abandonHere, failoverOf, isUndoRetried, runHere, undoMove } from './undo.js';
import { awaitFirstPasses, beginVolumeMoves, finishVolumes, LAST_PASS } from './volume-moves.js';

export const moveParameters = z.object({ project: z.string(), node: z.string() });
/** The project, and its new host. */
export type ProjectMoveParameters = z.infer<typeof moveParameters>;

const HOST_POLL_MS = 1000;

const checkpointShape = z.object({
  /** The files that it could not copy to the new host, with the reasons. */
  uncopied: z.array(z.string()).default([]),
  /** They name deleted files of images that have come back, and become remarks once the project has moved. */
  warnings: z.array(z.string()).default([]),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Running = RunningOperation<ProjectMoveParameters, Checkpoint>;
type Step = OperationStep<ProjectMoveParameters, Checkpoint>;
type Work = (ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running) => Promise<void>;

/** Returns a factory for steps. Each step reads the plan, and is skipped once the project has moved. */
function stepMaker(deps: ProjectDeps): (name: string, work: Work) => Step {
  return (name, work) => ({
    name,
    async run(ctx, operation) {
      const { project, node } = operation.parameters;
      const plan = await findPlan(deps, project);
      if (plan?.node !== node)
        throw new AppError(
          'conflict',
          `the plan for this move of project ${project} no longer exists: repeat the command`,
        );
      rejectIfRemoved(deps, plan);
      if (plan.phase !== 'moved') await work(ctx, deps, plan, operation);
    },
  });
}

function firstPassSteps(deps: ProjectDeps): Step[] {
  const step = stepMaker(deps);
  return [
    // Limits the attempts, because `unavailable` can also mean that the new host is drained or full.
    { ...step('beginning the moves of the volumes', beginVolumeMoves), retry: { attempts: 3 } },
    step('copying the volumes', awaitFirstPasses),
  ];
}

/** Creates the kind that moves a project to another host. */
export function projectMoveKind(deps: ProjectDeps): OperationKind<ProjectMoveParameters, Checkpoint> {
  const step = stepMaker(deps);
  return {
    name: PROJECT_MOVE,
    parameters: moveParameters,
    checkpoint: checkpointShape,
    steps: [
      step('copying the images', prepare),
      ...firstPassSteps(deps),
      step('stopping the containers', stop),
      step(LAST_PASS, finishVolumes),
      {
        ...step('starting the containers', startUnlessLost),
        retry: {
          on: (error, { parameters: { node, project } }) =>
            isTemporary(error) && failoverOf(deps)?.mayTakeBack(project, node) !== true,
        },
      },
      {
        name: 'cleaning up the old host',
        isPointOfNoReturn: true,
        retry: RETRY_ALWAYS,
        run: (ctx, operation) => leave(ctx, deps, operation).catch(unfinished(deps, operation.parameters)),
      },
      {
        name: 'sending the files and snapshots',
        retry: { on: (_error, { parameters }) => deps.records.isOfCluster(parameters.node) },
        run: (ctx, operation) => handOver(ctx, deps, operation),
      },
      { name: 'finishing', run: (ctx, operation) => finish(ctx, deps, operation) },
    ],
    undo: (ctx, operation) => undoMove(ctx, deps, operation.parameters.project, operation),
    undoRetry: { on: (error, { parameters }) => isUndoRetried(deps, parameters.project, error) },
  };
}

/**
 * Creates the kind that moves the volumes of a project to this host, on which it runs, with one stop for all
 * of them.
 */
export function projectGatheringKind(deps: ProjectDeps): OperationKind<ProjectMoveParameters, Checkpoint> {
  const step = stepMaker(deps);
  return {
    name: PROJECT_GATHERING,
    parameters: moveParameters,
    checkpoint: checkpointShape,
    steps: [
      ...firstPassSteps(deps),
      step('stopping the containers', stop),
      step(LAST_PASS, finishVolumes),
      { ...step('starting the containers', startHere), isPointOfNoReturn: true },
      { name: 'finishing', run: (_ctx, { parameters }) => deps.store.deleteMove(parameters.project) },
    ],
    undo: (ctx, operation) => undoMove(ctx, deps, operation.parameters.project, operation),
  };
}

async function startHere(ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running): Promise<void> {
  const problems = await runHere(ctx, deps, plan, operation);
  if (problems.length > 0) throw new AppError('conflict', problems.join('. Also, '));
}

/** Calls to a removed host would be retried forever. */
function rejectIfRemoved({ records }: ProjectDeps, { node }: Plan): void {
  if (!records.isOfCluster(node))
    throw new AppError('conflict', `host ${records.nodeName(node)} was removed from the cluster`);
}

async function prepare(ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running): Promise<void> {
  const { definition, node } = plan;
  const { project } = definition;
  await introduceVolumes(ctx, deps, node, definition).catch(naming(deps, plan, 'cannot move to'));
  const { manifests } = await deps.store.list(project);
  const images = [...manifests, definition].flatMap(imagesOf);
  const reportProgress = operation.reportProgress.bind(operation);
  await savePlan(deps, {
    ...plan,
    imageIds: await sendImages(ctx, deps, { project, node, images, reportProgress }),
  });
}

/** Checks everything again before the stop, because the copies can take hours. */
async function stop(ctx: Ctx, deps: ProjectDeps, earlier: Plan, operation: Running): Promise<void> {
  let plan = earlier;
  if (plan.phase === 'copying') {
    const definition = await packProject(ctx, deps, plan.definition.project, plan.definition.deployment);
    const before = plan.definition.containers;
    rejectChanges([...notAmong(before, definition.containers), ...notAmong(definition.containers, before)]);
    const checked = await makePlan(
      ctx,
      deps,
      { ...definition, deployment: plan.definition.deployment },
      plan,
    );
    const portable = withoutAutomaticSubnets(
      checked.definition,
      await readComposeTexts(ctx, deps, checked.definition),
    );
    // One move may have failed while another was copying.
    await awaitFirstPasses(ctx, deps, plan, operation);
    plan = await savePlan(deps, {
      ...checked,
      definition: portable,
      imageIds: plan.imageIds,
      phase: 'stopping',
    });
  }
  await stopHere(ctx, deps, plan, operation);
}

/** Accepts missing containers, because `docker system prune` removes those that the move has stopped. */
async function stopHere(ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running): Promise<void> {
  const { project, containers } = plan.definition;
  rejectChanges(notAmong(containers, (await observeContainers(ctx, deps.engine, project)).containers));
  const host = deps.records.nodeName(plan.node);
  const danger = `project ${project} may run on host ${host}. Run "docker openebs project move ${project} ${host}"`;
  await operation.containers.suspend(ctx, containers, {
    withoutRestart: containers,
    danger: plan.phase === 'starting' ? danger : undefined,
  });
  await operation.containers.unmountPaths(ctx, ownVolumeNames(plan.definition));
}

function notAmong(known: readonly SavedContainer[], containers: readonly SavedContainer[]): SavedContainer[] {
  return containers.filter(({ id }) => !known.some((one) => one.id === id));
}

function rejectChanges(changed: readonly SavedContainer[]): void {
  if (changed.length === 0) return;
  const names = few([...new Set(changed.map(({ name }) => name))]);
  throw new AppError(
    'conflict',
    `somebody has created or removed ${names} during the move: repeat the command`,
  );
}

/** A call to a host without power fails only after minutes, in which the project runs nowhere. */
async function startUnlessLost(ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running): Promise<void> {
  const lost = new AbortController();
  const timer = setInterval(() => {
    if (failoverOf(deps)?.mayTakeBack(plan.definition.project, plan.node)) lost.abort();
  }, HOST_POLL_MS).unref();
  try {
    await start({ ...ctx, signal: AbortSignal.any([ctx.signal, lost.signal]) }, deps, plan, operation);
  } catch (cause) {
    if (!lost.signal.aborted) throw cause;
    throw new AppError('unavailable', `host ${deps.records.nodeName(plan.node)} was lost`, { cause });
  } finally {
    clearInterval(timer);
  }
}

async function start(ctx: Ctx, deps: ProjectDeps, plan: Plan, operation: Running): Promise<void> {
  const { node, definition, imageIds, mountedCopies, realPaths, troubled } = plan;
  const engine = deps.hosts.engineOf(node);
  if (plan.phase === 'starting' && (await isUpdatedThere(ctx, deps, plan))) return;
  // Somebody may have started a container since the stop.
  const starting: Plan = { ...plan, phase: 'starting' };
  await stopHere(ctx, deps, starting, operation);
  await savePlan(deps, starting);
  try {
    // A repeated step must not replace a file that a container there has mounted.
    if (!(await hasMembers(ctx, engine, definition.project)))
      for (const path of mountedCopies) await deps.hosts.copyPath(ctx, node, path, realPaths);
    await deps.link.request(ctx, node, volumesRoute, mountedVolumesOf(definition));
    await mountPathsThere(ctx, deps, plan);
    await unpackProject(ctx, engine, withImageIds(definition, imageIds));
    await sendOwnFiles(ctx, deps, plan, operation);
    await startContainers(ctx, engine, definition.containers);
    await mountOnce(ctx, engine, definition);
    const expected = definition.containers.filter(
      ({ name, wasRunning }) => wasRunning && !troubled.includes(name),
    );
    const names = expected.map(({ name }) => name);
    const { ended, failed } = await awaitStartup(ctx, engine, names, deps.settleMs);
    // Each of these ran on the old host, and a service can give up without an error.
    const [down] = [...failed, ...ended.map((name) => ({ name, fault: 'has exited with code 0' }))];
    if (down) throw new AppError('conflict', `container ${down.name} ${down.fault}`);
  } catch (reason) {
    naming(deps, plan, 'does not start on')(reason);
  }
}

/** With `force`, the user has agreed to lose those that are too large. */
async function sendOwnFiles(
  ctx: Ctx,
  { engine, hosts }: ProjectDeps,
  plan: Plan,
  operation: Running,
): Promise<void> {
  const warnings: string[] = [];
  const warn = (warning: string) => warnings.push(warning);
  for (const container of plan.definition.containers) {
    if (plan.force && (await checkOwnFiles(ctx, engine, container)).excess !== undefined) continue;
    const read = () => readOwnFiles(ctx, engine, container.id);
    await writeOwnFiles(ctx, hosts.engineOf(plan.node), container.name, read, warn);
  }
  if (warnings.length > 0) await operation.saveCheckpoint(ctx, { warnings });
}

async function mountPathsThere(ctx: Ctx, deps: ProjectDeps, { definition, node }: Plan): Promise<void> {
  const paths = projectPathsOf(definition);
  for (const { path } of paths.volumes) await deps.hosts.copyParents(ctx, node, path);
  if (paths.volumes.length > 0) await deps.link.request(ctx, node, pathsRoute, paths);
}

/**
 * The host of a project is the last user of its volumes, also if it is stopped. The engine mounts the volumes
 * of a container to look for a file in it.
 */
async function mountOnce(ctx: Ctx, engine: DockerClient, { containers, volumes }: Definition): Promise<void> {
  const isOwn = ({ source }: { readonly source: string }) =>
    volumes.some(({ id, name }) => id !== null && name === source);
  const users = containers.filter(({ spec }) => mountsOf(spec).some(isOwn));
  if (users.some(({ wasRunning }) => wasRunning)) return;
  for (const { name } of users) await engine.readFile(ctx, name, '/.openebs-no-such-file');
}

/** Adds the project and its new host to an error. */
function naming(
  { records }: ProjectDeps,
  { definition, node }: Plan,
  verb: string,
): (reason: unknown) => never {
  return (reason) => {
    if (!hasCode(reason, 'conflict', 'internal')) throw reason;
    const text = `project ${definition.project} ${verb} host ${records.nodeName(node)}: ${reason.message.trim()}`;
    throw new AppError(reason.code, text, { cause: reason });
  };
}

/** Removes the containers first, so that only one host has the project whatever fails afterwards. */
async function leave(ctx: Ctx, deps: ProjectDeps, operation: Running): Promise<void> {
  const { project, node } = operation.parameters;
  const plan = await findPlan(deps, project);
  if (plan?.node !== node) return;
  if (plan.phase !== 'moved') await savePlan(deps, { ...plan, phase: 'moved' });
  await abandonHere(ctx, deps, plan, operation);
  await removeProject(ctx, deps.engine, plan.definition);
  await failPoint('after project has left its host');
}

async function handOver(ctx: Ctx, deps: ProjectDeps, operation: Running): Promise<void> {
  const { parameters } = operation;
  const plan = await findMovedPlan(deps, parameters);
  if (plan === null) return;
  rejectIfRemoved(deps, plan);
  await announceNewHost(ctx, deps, {
    event: 'move',
    name: parameters.project,
    from: deps.node,
    to: parameters.node,
  });
  const uncopied = [
    ...(await copyDirectories(ctx, deps, plan, operation)),
    ...(await copyComposeFiles(ctx, deps, plan)),
  ];
  await operation.saveCheckpoint(ctx, { uncopied });
  await handOverHistory(ctx, deps, plan).catch(unfinished(deps, parameters));
}

async function finish(ctx: Ctx, deps: ProjectDeps, operation: Running): Promise<void> {
  const { parameters } = operation;
  const { project, node } = parameters;
  const plan = await findMovedPlan(deps, parameters);
  if (plan !== null) {
    rejectIfRemoved(deps, plan);
    await releaseSentImages(ctx, deps.hosts.engineOf(node), project);
    const attributes = { to: deps.records.nodeName(node) };
    deps.events.note({ type: 'project', action: 'move', actorId: project, attributes });
    await deps.store.deleteMove(project);
  }
  const { uncopied } = operation.checkpoint();
  if (uncopied.length === 0) return;
  const text = `${describeMoved(deps, parameters)}, but you must copy these files yourself: ${uncopied.join('; ')}`;
  throw new AppError('conflict', text);
}

/** Returns null if an earlier attempt has done everything. */
async function findMovedPlan(
  deps: ProjectDeps,
  { project, node }: ProjectMoveParameters,
): Promise<Plan | null> {
  const plan = await findPlan(deps, project);
  return plan?.node === node && plan.phase === 'moved' ? plan : null;
}

function describeMoved({ records }: ProjectDeps, { project, node }: ProjectMoveParameters): string {
  return `project ${project} runs on host ${records.nodeName(node)}`;
}

function unfinished(deps: ProjectDeps, parameters: ProjectMoveParameters): (cause: unknown) => never {
  return inSituation(`${describeMoved(deps, parameters)}, but its move cannot finish yet`);
}

/**
 * This host may have been down for days since the preflight check. So this skips files that now exist on the
 * new host, or no longer exist here.
 * @returns the files that it could not copy, with the reasons. They are not retried: their directory may be
 *   read-only
 */
async function copyComposeFiles(
  ctx: Ctx,
  deps: ProjectDeps,
  { composeCopies, node, realPaths }: Plan,
): Promise<string[]> {
  const isMissing = async (host: string, path: string) =>
    (await deps.hosts.kindOf(ctx, host, path)) === 'missing';
  const problems: string[] = [];
  for (const path of composeCopies)
    try {
      if ((await isMissing(node, path)) && !(await isMissing(deps.node, path)))
        await deps.hosts.copyPath(ctx, node, path, realPaths);
    } catch (reason) {
      if (ctx.signal.aborted || isTemporary(reason)) throw reason;
      problems.push(`${path} (${AppError.from(reason).message.trim()})`);
    }
  return problems;
}

/** The project runs without these files, so they are no part of its stop. Returns as `copyComposeFiles`. */
async function copyDirectories(
  ctx: Ctx,
  deps: ProjectDeps,
  plan: Plan,
  operation: Running,
): Promise<string[]> {
  const { definition, directoryCopies = [], node } = plan;
  // A second call of `remark` would replace the warnings.
  const notes = [...operation.checkpoint().warnings];
  const problems: string[] = [];
  for (const copy of directoryCopies)
    try {
      await deps.hosts.copyParents(ctx, node, `${copy.path}/.git`);
      notes.push(...(await sendDirectory(ctx, deps, { node, project: definition.project }, copy)));
    } catch (reason) {
      if (ctx.signal.aborted || isTemporary(reason)) throw reason;
      problems.push(`${copy.path} (${AppError.from(reason).message.trim()})`);
    }
  if (notes.length > 0) await operation.remark(ctx, ...notes);
  return problems;
}

/**
 * The snapshots of the volumes have moved with them. This sends the rest of the project's snapshots, one at a
 * time.
 */
async function handOverHistory(
  ctx: Ctx,
  deps: ProjectDeps,
  { definition: { project }, node, imageIds }: Plan,
): Promise<void> {
  for (const manifest of (await deps.store.list(project)).manifests) {
    await sendHistory(ctx, deps, { project, node }, [withImageIds(manifest, imageIds)]);
    await failPoint('after project has sent a snapshot');
    await deps.store.delete(project, manifest.name);
  }
  await sendHistory(ctx, deps, { project, node }, []);
  // The tracker forgets a protected project only after the new host has adopted its protection.
  if ((await deps.store.findState(project))?.protection === undefined) await deps.store.forget(project);
  await releaseImages(ctx, deps, project);
}

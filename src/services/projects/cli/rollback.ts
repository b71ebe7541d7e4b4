/** The command that rolls a Compose project back. */
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  printProgress,
  type Run,
} from '../../../cli/command.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import { dockerImage } from '../../../cli/images.js';
import { followOperation } from '../../../cli/operations.js';
import { waitFor } from '../../../cli/wait.js';
import type { Startup } from '../../../docker/startup.js';
import { shownNameOf } from '../../../lib/anonymous-volumes.js';
import { few, plain } from '../../../lib/text.js';
import type { BegunRollback, ProjectSnapshotView, RollbackPlan } from '../project-requests.js';
import { rollbackCommand } from '../rollback/command.js';
import { isLate } from '../snapshots/history.js';
import { stateUpTo } from '../rollback/target.js';
import { readDeployment, toComposeProject } from './deployment.js';
import { missingPaths, readProject } from './list.js';
import { type OpenProject, openProject } from './open-project.js';
import { chooseSnapshot } from './rollback-choice.js';
import { describePlan, questionOf } from './rollback-plan.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import type { projectRollbackJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

export interface RollbackOptions extends YesOption {
  readonly dryRun: boolean;
  readonly keepData: boolean;
  readonly dataOnly: boolean;
}

/** Takes the name of the project, and a point in time. The plugin finishes it without this command. */
export const rollBackProject: Run<RollbackOptions, JsonOf<typeof projectRollbackJson>> = async (
  call,
  context,
) => {
  const [project = '', at] = call.names;
  const { dataOnly, dryRun, keepData, yes } = call.options;
  const open = await openProject(context, project);
  const chosen = await chooseSnapshot(open, at, call.options);
  const { snapshot } = chosen;
  if (open.isHere && !dataOnly)
    rejectMissingPaths(project, keepData ? { ...snapshot, directories: [] } : snapshot);
  const readRequest = async () => {
    const paths = snapshot.files.map(({ path }) => path);
    const onDisk = await readDeployment(open, toComposeProject(open, context), open.view.mounted, paths);
    return { project, snapshot: snapshot.name, keepData, dataOnly, onDisk };
  };
  const request = await readRequest();
  const readPlan = () => open.admin.post('/v1/projects/rollback-plans', request, CHANGE_TIMEOUT_MS);
  const plan = await readPlan().catch(async (reason: unknown) => {
    const mayPull = open.isHere && !dryRun && !dataOnly;
    if (mayPull && (await pullRemovedImages(context, project, snapshot.name))) return readPlan();
    throw reason;
  });
  const text = describePlan(plan, chosen);
  const { running, ...shown } = plan;
  if (dryRun) return { document: { ...shown, isBegun: running !== null }, text };
  printLines(context, text);
  if (running) return follow(context, open, { snapshot, plan, begun: running });
  await requireConsent(context, { yes }, { question: questionOf(plan), outcome: 'nothing was rolled back' });
  // The snapshot of the newer state must have what the user has edited during the question.
  const agreed = {
    ...(yes ? request : await readRequest()),
    home: open.view.home,
    agreedPaths: plan.files.filter(({ isOutside }) => isOutside).map(({ realPath }) => realPath),
  };
  const begun = await open.admin.post('/v1/projects/rollbacks', agreed, CHANGE_TIMEOUT_MS);
  return follow(context, open, { snapshot, plan, begun });
};

/**
 * Gets the images of a snapshot back that a prune has taken. Returns false if there are none.
 * @throws Failure if a pull fails
 */
async function pullRemovedImages(context: CommandContext, project: string, name: string): Promise<boolean> {
  const listed = await readProject(context, project).catch(() => null);
  const { pullable = [] } = listed?.snapshots.find((one) => one.name === name) ?? {};
  for (const digest of pullable) {
    printProgress(context, `pulling ${digest}, which was removed`);
    const { isOk, lastLines } = await dockerImage(context, 'pull', '--quiet', digest);
    if (!isOk)
      throw new Failure(
        exitCodes.failed,
        `cannot roll project ${project} back to ${name}: its image ${digest} was removed, and the pull has failed (${plain(lastLines.at(-1) ?? '')}). Log in to its registry, or load that version, and repeat the command`,
      );
  }
  return pullable.length > 0;
}

function rejectMissingPaths(project: string, snapshot: ProjectSnapshotView): void {
  const [blocker] = missingPaths(snapshot);
  if (blocker !== undefined)
    throw new Failure(
      exitCodes.failed,
      `cannot roll project ${project} back to ${snapshot.name}: ${blocker}`,
    );
}

interface Rollback {
  readonly snapshot: ProjectSnapshotView;
  readonly plan: RollbackPlan;
  readonly begun: BegunRollback;
}

async function follow(
  context: CommandContext,
  open: OpenProject,
  { begun, plan, snapshot }: Rollback,
): Promise<Output<JsonOf<typeof projectRollbackJson>>> {
  const { dataOnly, keepData, project } = plan;
  const { keptAs, firstKeptAs, volumes, unchangedVolumes, skippedVolumes, setAside, changedFiles } = begun;
  for (const done of begun.preparations) printProgress(context, done);
  printProgress(
    context,
    `rolling ${project}${open.isHere ? '' : ` on host ${open.host}`} back to ${snapshot.name}; the plugin finishes that even if this command is interrupted`,
  );
  const { remarks } = await followOperation(context, begun.operation, OPERATION_TIMEOUT_MS);
  const startup = await awaitStartup(context, open, begun.started);
  const isUp = startup.failed.length === 0;
  const done = {
    volumes,
    unchangedVolumes,
    skippedVolumes,
    setAside,
    changedFiles,
    failedContainers: startup.failed,
  };
  return {
    document: { project, snapshot: snapshot.name, keepData, dataOnly, keptAs, firstKeptAs, ...done },
    text: `${snapshot.name}\n`,
    sentence: `rolled ${dataOnly ? 'the data of ' : ''}project ${project} back to snapshot ${snapshot.name}${isUp ? '' : ', but it has not come up'}`,
    notes: [
      ...notesOnVolumes(begun),
      ...changedFiles.map((file) => `rolled back ${file}`),
      ...snapshot.notes.filter((note) => !(keepData && snapshot.notesOnPlaces?.includes(note))),
      ...notesOnServices(begun),
      ...remarks,
      ...plan.warnings,
      ...notesOnStartup(open, plan, startup),
      ...waysBack(plan, begun),
    ],
    exitCode: isUp ? exitCodes.ok : exitCodes.failed,
  };
}

/** The retries of the health checks, and the number of restarts, limit the wait. */
function awaitStartup(
  context: CommandContext,
  { admin }: OpenProject,
  containers: readonly string[],
): Promise<Startup> {
  return waitFor(context, {
    timeoutMs: OPERATION_TIMEOUT_MS,
    poll: (limitMs) => admin.post('/v1/projects/startup', { containers }, limitMs),
    missing: ({ failed, starting }) =>
      failed.length === 0 && starting.length > 0 ? `waiting for ${few(starting)} to come up` : null,
  });
}

function notesOnStartup(
  { host, isHere, view }: OpenProject,
  { keepData, project, snapshot }: RollbackPlan,
  { ended, failed, unchecked }: Startup,
): string[] {
  if (failed.length === 0)
    return [
      ...(unchecked.length > 0 ? [`started, without a health check: ${few(unchecked)}`] : []),
      ...(ended.length > 0 ? [`NOT RUNNING, because it has exited without an error: ${few(ended)}`] : []),
    ];
  const where = isHere ? '' : ` on host ${host}`;
  const used = view.snapshots.find(({ name }) => name === snapshot.name);
  const state = used && isLate(used) ? stateUpTo(view.snapshots, used) : used;
  const withData = keepData && state && rollbackCommand({ project, snapshot: state.name });
  return [
    ...failed.map(({ fault, name }) => `container ${name} ${fault}. To see why${where}: docker logs ${name}`),
    ...(withData ? [`if it cannot read the newer data, take the data back too: ${withData}`] : []),
  ];
}

function notesOnVolumes(begun: BegunRollback): string[] {
  const { keptAs, volumes, unchangedVolumes, skippedVolumes, setAside } = begun;
  return [
    ...setAside.map(
      ({ name, newName }) =>
        `the newer volume ${name} was another one than that of the snapshot: it is now ${newName}, and stays until you remove it`,
    ),
    ...volumes.map((volume) => `rolled back volume ${shownNameOf(volume)}`),
    ...setAside
      .filter(({ name }) => volumes.includes(name))
      .map(({ name }) => `the last data of the former volume ${name} is kept as snapshot ${name}@${keptAs}`),
    ...unchangedVolumes.map(
      (volume) => `volume ${volume} has the data that it had last, because it has no such snapshot`,
    ),
    ...skippedVolumes.map(
      (volume) => `not rolled back: volume ${volume}, which was removed and is no longer in the trash`,
    ),
  ];
}

function notesOnServices({ missingServices }: BegunRollback): string[] {
  if (missingServices.length === 0) return [];
  return [`the snapshot has no containers of ${few(missingServices)}: "docker compose up -d" creates them`];
}

function waysBack(
  { dataOnly, keepData, project }: RollbackPlan,
  { keptAs, firstKeptAs }: BegunRollback,
): string[] {
  // The rollback that has failed may have replaced the data.
  const way = firstKeptAs === undefined ? { snapshot: keptAs, keepData } : { snapshot: firstKeptAs };
  const command = rollbackCommand({ project, dataOnly, ...way });
  const newer = `the newer state is kept; to return to it: ${command}`;
  if (firstKeptAs === undefined) return [newer];
  return [`what the project has written since the rollback that failed is in snapshot ${keptAs}`, newer];
}

/** The commands that take, list, restore and remove the snapshots of Compose projects. */
import { existsSync } from 'node:fs';
import type {
  BegunRollback,
  BegunSnapshot,
  FailoversMessage,
  ProjectRollbackRequest,
  ProjectsMessage,
  ProjectSnapshotRequest,
  ProjectSnapshotView,
  ProjectView,
  SnapshotCostMessage,
} from '../../admin/messages.js';
import { PROJECT_LABEL } from '../../lib/container-labels.js';
import { asList, asObject, asText } from '../../lib/json.js';
import { few } from '../../lib/text.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  type QuietOption,
  type Run,
} from '../command.js';
import { forEachName, notFound } from '../inspect.js';
import { followOperation } from '../operations.js';
import { span, table } from '../output/table.js';
import { confirmSnapshotCost, type YesOption } from '../snapshot-cost.js';
import { type ComposeProject, readConfiguration } from './configuration.js';
import { restoreFiles } from './project-files.js';
import { withStandbys } from './standbys.js';

const PATH = '/v1/projects';
/** Longer than the plugin waits for an earlier operation, for a volume from the trash, or for the deletion of snapshots. */
export const CHANGE_TIMEOUT_MS = 5 * 60_000;
/** A copy of a large volume takes hours. */
export const OPERATION_TIMEOUT_MS = 24 * 3_600_000;

const pathOf = (project: string) => `${PATH}/${encodeURIComponent(project)}`;

/**
 * Asks the plugin about a project.
 * @throws Failure if docker uses the engines of all hosts, and the project is on another one
 */
export async function describeProject(
  { admin, engine }: CommandContext,
  project: string,
): Promise<ProjectView> {
  const view = await admin.get<ProjectView>(pathOf(project));
  if (view.containers.length > 0) return view;
  const filters = encodeURIComponent(JSON.stringify({ label: [`${PROJECT_LABEL}=${project}`] }));
  const listed = await engine.ask(`/containers/json?all=1&filters=${filters}`).catch(() => []);
  const [host = ''] = asList(listed).map((one) => asText(asObject(asObject(one)['Labels'])['openebs.host']));
  if (host === '') return view;
  throw new Failure(exitCodes.failed, `project ${project} runs on host ${host}: run the command there`);
}

/** Returns how to ask Compose about a project. */
export function composeProjectOf({ name, source }: ProjectView): ComposeProject {
  return { name, source, program: ['docker', 'compose'] };
}

/** Runs `project snapshot`. The snapshot does not need this command to go on. */
export const snapshotProject: Run<YesOption> = async ({ names: [project = '', name], options }, context) => {
  const { admin } = context;
  const { configuration } = await readConfiguration(
    composeProjectOf(await describeProject(context, project)),
  );
  const cost = await admin.get<SnapshotCostMessage>(`${pathOf(project)}/cost`);
  const maxHoldMs = await confirmSnapshotCost(context, `project ${project}`, cost, options);
  const request: ProjectSnapshotRequest = { project, name, configuration, maxHoldMs };
  const { operation, snapshot } = await admin.post<BegunSnapshot>(
    `${PATH}/snapshots`,
    request,
    CHANGE_TIMEOUT_MS,
  );
  await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  return { document: snapshot, text: `${snapshot.name}\n`, notes: snapshot.notes };
};

/** Runs `project rollback`. The plugin finishes the data and the containers without this command, but not the files. */
export const rollBackProject: Run = async ({ names: [project = '', name] }, context) => {
  const view = await describeProject(context, project);
  const snapshot = chooseSnapshot(view, name);
  rejectMissingPaths(project, snapshot);
  const { configuration } = await readConfiguration(composeProjectOf(view), snapshot.files);
  const request: ProjectRollbackRequest = { project, snapshot: snapshot.name, configuration };
  const begun = await context.admin.post<BegunRollback>(`${PATH}/rollbacks`, request, CHANGE_TIMEOUT_MS);
  const { operation, keptAs, firstKeptAs, missingServices } = begun;
  context.printError(
    `rolling ${project} back to ${snapshot.name} of ${ageOf(snapshot)}; if this command is interrupted, repeat it\n`,
  );
  await followOperation(context, operation, OPERATION_TIMEOUT_MS, begun.handover);
  const { changed, problems } = await restoreFiles(begun.files);
  if (problems.length === 0) await context.admin.post(`${PATH}/restored-files`, { operation });
  const { remark } = await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  const missing = `the snapshot has no containers of ${few(missingServices)}: "docker compose up -d" creates them`;
  return {
    document: { project, snapshot: snapshot.name, keptAs, firstKeptAs, changedFiles: changed },
    text: `${snapshot.name}\n`,
    notes: [
      ...snapshot.volumes.map((volume) => `rolled back volume ${volume}`),
      ...changed.map((file) => `rolled back ${file}`),
      ...snapshot.notes,
      ...(missingServices.length > 0 ? [missing] : []),
      ...(remark ? [remark] : []),
      ...waysBack(project, begun),
      ...problems,
    ],
    exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
};

function waysBack(project: string, { keptAs, firstKeptAs }: BegunRollback): string[] {
  const newer = `the newer state is kept; to return to it: docker openebs project rollback ${project} ${firstKeptAs ?? keptAs}`;
  if (firstKeptAs === undefined) return [newer];
  return [`what the project has written since the rollback that failed is in snapshot ${keptAs}`, newer];
}

/** Docker would refuse such a container, or mount an empty directory, after the newer containers are gone. */
function rejectMissingPaths(project: string, { name, boundPaths, files }: ProjectSnapshotView): void {
  const missing = boundPaths.filter((path) => !files.includes(path) && !existsSync(path));
  if (missing.length === 0) return;
  const text = `cannot roll project ${project} back to ${name}: its containers mount ${few(missing)}, which no longer exists: put it back`;
  throw new Failure(exitCodes.failed, text);
}

/** Without a name, it skips what rollbacks have kept: a command that is repeated must mean the same snapshot. */
function chooseSnapshot(
  { name: project, snapshots, damaged }: ProjectView,
  name?: string,
): ProjectSnapshotView {
  const found = snapshots.findLast((one) =>
    name === undefined ? one.kind !== 'rollback' : one.name === name,
  );
  // The damaged one may be the newest.
  const isInDoubt = name === undefined ? damaged.length > 0 : damaged.includes(name);
  if (isInDoubt)
    throw new Failure(exitCodes.failed, `${damagedNote(project, damaged)}, or name another snapshot`);
  if (found) return found;
  if (name !== undefined && snapshots.length > 0)
    throw notFound(
      'snapshot',
      name,
      snapshots.map((one) => one.name),
    );
  const text = `project ${project} has no snapshot on this host to go back to: "docker openebs project ls" lists all`;
  throw new Failure(exitCodes.failed, text);
}

function damagedNote(project: string, damaged: readonly string[]): string {
  return `the file of snapshot ${few(damaged)} in /var/lib/openebs/projects/${project} is damaged: delete it with "docker openebs project rm"`;
}

/** Runs `project ls`. */
export const listProjects: Run<QuietOption> = async ({ names: [project], options }, context) => {
  const { projects } = await context.admin.get<ProjectsMessage>(PATH);
  const names = projects.map(({ name }) => name);
  if (project !== undefined) {
    const view = projects.find(({ name }) => name === project);
    if (!view) throw notFound('project', project, names);
    return listSnapshots(view, options);
  }
  if (options.quiet) return { document: { projects }, items: projects, text: lines(names) };
  const standbys = await context.admin.get<FailoversMessage>('/v1/failovers');
  const rows = projects.map(({ name, containers, snapshots }) => {
    const newest = snapshots.at(-1);
    return [name, String(containers.length), String(snapshots.length), newest ? ageOf(newest) : ''];
  });
  const text = table(
    ['PROJECT', 'CONTAINERS', 'SNAPSHOTS', 'NEWEST', 'HOST', 'STANDBY'],
    withStandbys(rows, standbys),
  );
  return { document: { projects, failovers: standbys.failovers }, items: projects, text };
};

function listSnapshots({ name, snapshots, damaged }: ProjectView, { quiet }: QuietOption): Output {
  const rows = snapshots.map((one) => [one.name, ageOf(one), one.kind, few(one.volumes), few(one.images)]);
  return {
    document: { snapshots },
    items: snapshots,
    text: quiet
      ? lines(snapshots.map((one) => one.name))
      : table(['SNAPSHOT', 'CREATED', 'KIND', 'VOLUMES', 'IMAGES'], rows),
    notes: damaged.length > 0 ? [damagedNote(name, damaged)] : [],
  };
}

/** Runs `project rm`. */
export const removeProjectSnapshots: Run = ({ names: [project = '', ...names] }, { admin }) =>
  forEachName(names, 'removed', (snapshot) =>
    admin.post(`${PATH}/remove`, { project, snapshot }, CHANGE_TIMEOUT_MS),
  );

function ageOf({ createdAt }: ProjectSnapshotView): string {
  return `${span(Math.max(0, Date.now() - Date.parse(createdAt)) / 1000)} ago`;
}

function lines(texts: readonly string[]): string {
  return texts.map((text) => `${text}\n`).join('');
}

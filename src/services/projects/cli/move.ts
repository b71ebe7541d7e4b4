/** The command that moves a Compose project to another host. */
import type { InputOf } from '../../../admin/contract.js';
import { type CommandContext, Failure, printLines, type Run } from '../../../cli/command.js';
import { type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import { askNodes, findNode } from '../../../cli/nodes.js';
import { namesOfNodes } from '../../../admin/host-names.js';
import { followMove } from '../../../cli/operations.js';
import type { BegunMove, ProjectMoveRequest } from '../project-requests.js';
import { readDeployment, toComposeProject } from './deployment.js';
import { openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';
import type { movedProjectJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

export interface ProjectMoveOptions extends PlanOptions {
  readonly force: boolean;
}

/** Asks the plugin for a move, with the files of the project as they are now. */
async function requestMove(
  context: CommandContext,
  request: Omit<ProjectMoveRequest, 'configuration'>,
): Promise<BegunMove> {
  // The plugin finds the host of the project itself, also in the middle of a move.
  const open = await openProject(context, request.project, true);
  const { containers, mounted } = open.view;
  const onDisk =
    containers.length > 0 && open.isHomeHere
      ? await readDeployment(open, toComposeProject(open, context), mounted)
      : undefined;
  const body: InputOf<'POST', '/v1/projects/moves'> = { ...request, onDisk };
  return context.admin.post('/v1/projects/moves', body, CHANGE_TIMEOUT_MS);
}

/** Runs `project move`. The move continues if the command is interrupted. */
export const moveProject: Run<ProjectMoveOptions, JsonOf<typeof movedProjectJson>> = async (
  { names: [project = '', name = ''], options },
  context,
) => {
  const { nodes } = await askNodes(context);
  const node = findNode(nodes, name);
  if (node instanceof Failure) throw node;
  const host = namesOfNodes(nodes)(node.id);
  const request = { project, node: node.id, force: options.force };
  const dryRun = await reviewPlan(context, options, `Move ${project}?`, async () =>
    describePlan(project, host, await requestMove(context, { ...request, isPreview: true })),
  );
  if (dryRun) return dryRun;
  const { operation, notes } = await requestMove(context, request);
  const output = { document: { project, host, operation, notes }, text: `${project}\n` };
  if (operation === null) return { ...output, notes };
  const start = `moving ${project} to host ${host}; Ctrl-C does not end that, but "docker openebs operation cancel ${operation}" does`;
  printLines(context, [...notes, start]);
  const { remarks } = await followMove(context, operation);
  return {
    ...output,
    notes: [
      ...remarks,
      `from now on, run Compose for ${project} on host ${host}, or with "docker --context openebs"`,
    ],
  };
};

function describePlan(
  project: string,
  host: string,
  { isThere, notes, operation }: BegunMove,
): readonly string[] {
  if (isThere === true) return notes;
  if (operation !== null) return [`operation ${operation} moves project ${project} to host ${host} already`];
  return [`project ${project} moves to host ${host}, and stops while the last changes are copied`, ...notes];
}

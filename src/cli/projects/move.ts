/** The command that moves a Compose project to another host. */
import type { BegunMove, OperationsMessage, ProjectMoveRequest, ProjectView } from '../../admin/messages.js';
import { type CommandContext, Failure, type Run } from '../command.js';
import { askNodes, findNode, namesOfNodes } from '../nodes.js';
import { followOperation } from '../operations.js';
import { CHANGE_TIMEOUT_MS, composeProjectOf, OPERATION_TIMEOUT_MS } from './commands.js';
import { readConfiguration } from './configuration.js';

/** The options of `project move`. */
export interface ProjectMoveOptions {
  readonly force: boolean;
}

/** Runs `project move`. The move does not need this command to go on. */
export const moveProject: Run<ProjectMoveOptions> = async (
  { names: [project = '', name = ''], options },
  context,
) => {
  const { admin } = context;
  const { nodes } = await askNodes(context);
  const node = findNode(nodes, name);
  if (node instanceof Failure) throw node;
  const host = namesOfNodes(nodes)(node.id);
  const view = await admin.get<ProjectView>(`/v1/projects/${encodeURIComponent(project)}`);
  const read = view.containers.length > 0 ? await readConfiguration(composeProjectOf(view)) : undefined;
  const request: ProjectMoveRequest = {
    project,
    node: node.id,
    force: options.force,
    configuration: read?.configuration,
  };
  const { operation, notes } = await admin.post<BegunMove>('/v1/projects/moves', request, CHANGE_TIMEOUT_MS);
  const output = { document: { project, host, operation, notes }, text: `${project}\n` };
  if (operation === null) return { ...output, notes };
  const start = `moving ${project} to host ${host}; Ctrl-C does not end that, but "docker openebs operation cancel ${operation}" does`;
  context.printError([...notes, start].map((line) => `${line}\n`).join(''));
  await followOperation(context, operation, OPERATION_TIMEOUT_MS).catch(async (reason: unknown) => {
    throw await withRemark(context, operation, reason);
  });
  return {
    ...output,
    notes: [`from now on, run Compose for ${project} on host ${host}, or with "docker --context openebs"`],
  };
};

/** The remark says where the project is now. */
async function withRemark({ admin }: CommandContext, id: string, reason: unknown): Promise<unknown> {
  const message = await admin.get<OperationsMessage>('/v1/operations').catch(() => null);
  const remark = message?.operations.find((one) => one.id === id)?.remark ?? '';
  if (remark === '' || !(reason instanceof Failure)) return reason;
  return new Failure(reason.exitCode, `${reason.message}\n${remark}`, { cause: reason });
}

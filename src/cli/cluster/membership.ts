/** `cluster join` and `cluster leave`. */
import type { InputOf } from '../../admin/contract.js';
import type { ClusterMessage } from '../../admin/messages.js';
import { few } from '../../lib/text.js';
import { type Call, type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { untilStarted } from '../install/usable.js';
import { count } from '../output/table.js';
import { changeCluster, showMembership, type TimeoutOption } from './change.js';

interface JoinOptions extends TimeoutOption {
  readonly advertise: string | undefined;
  readonly discovery: string | undefined;
}

interface LeaveOptions extends TimeoutOption {
  readonly force: boolean;
}

export const joinCluster: Run<JoinOptions> = async (call, context) => {
  const body: InputOf<'POST', '/v1/cluster/join'> = {
    token: await tokenOf(call, context),
    advertise: call.options.advertise,
    discovery: call.options.discovery,
  };
  await untilStarted(context);
  const cluster = await changeCluster(call, context, {
    request: (timeoutMs) => context.admin.post('/v1/cluster/join', body, timeoutMs),
    missing: ({ id, formation }, { cluster: wanted }) =>
      id === wanted && formation !== undefined ? null : 'joining the cluster',
  });
  return showMembership(cluster, 'has joined the cluster. To see all hosts: docker openebs status');
};

/**
 * `-` reads the token from standard input, which keeps it out of the list of processes and of the shell's
 * history.
 */
async function tokenOf({ names: [given = ''] }: Call, context: CommandContext): Promise<string> {
  if (given !== '-') return given;
  if (context.input.isTerminal) context.printError('token: ');
  const line = await context.input.readLine();
  if (line === null)
    throw new Failure(
      exitCodes.usage,
      'the first line of standard input contains no token: run the command again, and paste or pipe the token',
    );
  return line;
}

export const leaveCluster: Run<LeaveOptions> = async (call, context) => {
  const before = await context.admin.get('/v1/cluster');
  const body: InputOf<'POST', '/v1/cluster/leave'> = { force: call.options.force };
  if (call.options.force) await reportLosses(context, before);
  const cluster = await changeCluster(call, context, {
    request: (timeoutMs) => context.admin.post('/v1/cluster/leave', body, timeoutMs),
    missing: ({ id, formation }) => {
      const isAlone = formation === undefined || formation.role === 'alone';
      const hasLeft = id !== null && id !== before.id && isAlone;
      return hasLeft ? null : 'leaving the cluster';
    },
  });
  return showMembership(cluster, 'has left the cluster, and now works on its own');
};

async function reportLosses(context: CommandContext, { node }: ClusterMessage): Promise<void> {
  const { volumes } = await context.admin.get('/v1/volumes');
  const here = volumes.filter(({ status }) => status.node === node).map(({ name }) => name);
  if (here.length > 0)
    context.printError(`the cluster loses ${count(here.length, 'volume')}: ${few(here)}\n`);
}

/** `cluster join` and `cluster leave`. */
import type { InputOf } from '../../admin/contract.js';
import type { ClusterMessage } from '../../admin/messages.js';
import { votersFor } from '../../admin/status/etcd-findings.js';
import { few } from '../../lib/text.js';
import { type Call, type CommandContext, exitCodes, Failure, printLines, type Run } from '../command.js';
import { outputOfPlan, type PlanOptions, type PlanOutput, requireConsent, reviewPlan } from '../consent.js';
import { turnClusterApiOn } from '../install/settings.js';
import { untilStarted } from '../install/usable.js';
import { count } from '../output/table.js';
import { changeCluster, showMembership, type TimeoutOption } from './change.js';
import type { changedMembershipJson, membershipJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

interface JoinOptions extends TimeoutOption {
  readonly advertise: string | undefined;
  readonly discovery: string | undefined;
  readonly clusterApi: boolean;
  readonly trustedNetwork: boolean;
}

export interface LeaveOptions extends TimeoutOption, PlanOptions {
  readonly force: boolean;
  readonly keepVolumes: boolean;
}

const LEAVING = 'this host leaves the cluster, and continues on its own';

export const joinCluster: Run<JoinOptions, JsonOf<typeof membershipJson>> = async (call, context) => {
  const body: InputOf<'POST', '/v1/cluster/join'> = {
    token: await tokenOf(call, context),
    advertise: call.options.advertise,
    discovery: call.options.discovery,
    isNetworkTrusted: call.options.trustedNetwork || undefined,
  };
  await untilStarted(context);
  const cluster = await changeCluster(call, context, {
    async request(timeoutMs) {
      const answer = await context.admin.post('/v1/cluster/join', body, timeoutMs);
      printLines(context, answer.notes ?? []);
      return answer;
    },
    missing: ({ id, formation }, { cluster: wanted }) =>
      id === wanted && formation !== undefined ? null : 'joining the cluster',
  });
  // Only now, so that a wrong token changes nothing.
  if (call.options.clusterApi) await turnClusterApiOn(call, context);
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

export const leaveCluster: Run<LeaveOptions, JsonOf<typeof changedMembershipJson>> = async (
  call,
  context,
) => {
  const before = await context.admin.get('/v1/cluster');
  const { force, keepVolumes } = call.options;
  const body: InputOf<'POST', '/v1/cluster/leave'> = { force, keepsVolumes: keepVolumes || undefined };
  const losses = force || keepVolumes ? await describeLosses(context, before) : [];
  if (call.options.dryRun) {
    await context.admin.post('/v1/cluster/leave', { ...body, isPreview: true });
    return previewLeaving(context, losses);
  }
  if (force && losses.length === 0) await reviewPlan(context, call.options, 'Leave?', () => [LEAVING]);
  else if (force) await confirmLeaving(context, call.options, losses);
  else await askToLeave(context, call.options, losses);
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

/**
 * Asks for consent if the cluster would depend on a single host, or if there is a plan. Code that changes
 * something before the host leaves calls this first, and passes `yes` on.
 * @param plan the lines that say what happens before the host leaves
 */
export async function askToLeave(
  context: CommandContext,
  options: LeaveOptions,
  plan: readonly string[] = [],
): Promise<void> {
  const lines = [...plan, ...(options.yes ? [] : await warnOfSingleVoter(context))];
  if (lines.length > 0) await confirmLeaving(context, options, lines);
}

async function confirmLeaving(
  context: CommandContext,
  options: LeaveOptions,
  lines: readonly string[],
): Promise<void> {
  printLines(context, lines);
  await requireConsent(context, options, { question: 'Leave?', outcome: 'this host has not left' });
}

/** Returns the output of `--dry-run`. `plan` is as for `askToLeave`. */
export async function previewLeaving(context: CommandContext, plan: readonly string[]): Promise<PlanOutput> {
  return outputOfPlan([...plan, LEAVING, ...(await warnOfSingleVoter(context))]);
}

/** Returns nothing on a drained host, because its drain has given that warning. */
async function warnOfSingleVoter({ admin }: CommandContext): Promise<string[]> {
  const { formation, node } = await admin.get('/v1/cluster');
  if (formation === undefined) return [];
  const { nodes } = await admin.get('/v1/nodes');
  const rest = nodes.filter(({ id }) => id !== node);
  if (votersFor(formation.voters, nodes) < 3 || votersFor(formation.voters, rest) >= 3) return [];
  return [
    'without this host, the cluster keeps its state (etcd) on a single host, and stops if that one fails. To avoid that, let another host join first',
  ];
}

async function describeLosses(context: CommandContext, { node }: ClusterMessage): Promise<string[]> {
  const { volumes } = await context.admin.get('/v1/volumes');
  const here = volumes.filter(({ status }) => status.node === node).map(({ name }) => name);
  const others = volumes.map(({ name }) => name).filter((name) => !here.includes(name));
  const line = (names: readonly string[], text: (counted: string) => string) =>
    names.length === 0 ? [] : [`${text(count(names.length, 'volume'))}: ${few(names)}`];
  return [
    ...line(here, (counted) => `this host keeps ${counted}, which the cluster loses`),
    ...line(others, (counted) => `this host forgets ${counted} whose data is elsewhere`),
  ];
}

/** Changes one node: its labels, whether it is drained, or whether it belongs to the cluster. */
import type { AnswerOf } from '../admin/contract.js';
import type { NodeMessage } from '../admin/messages.js';
import type { NodeChange } from '../cluster/requests/nodes.js';
import { quote } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Run } from './command.js';
import { askNodes, findNode } from './nodes.js';
import { namesOfNodes } from '../admin/host-names.js';
import { count } from './output/table.js';
import { votersFor } from '../admin/status/etcd-findings.js';
import { waitFor } from './wait.js';
import type { hostSettingsJson, removedHostJson } from './json/cluster.js';
import type { JsonOf } from './json/shape.js';

export interface DrainOptions {
  readonly undo: boolean;
}

interface RemoveOptions {
  readonly force: boolean;
}

export const labelNode: Run<unknown, JsonOf<typeof hostSettingsJson>> = async (
  { names: [name = '', ...texts] },
  context,
) => {
  const labels = parseLabelChanges(texts);
  const found = await resolveNode(context, name);
  const document = await changeSettings(context, found, { labels });
  const pairs = Object.entries(document.labels).map(([key, value]) => `${key}=${value}`);
  const text = pairs.length === 0 ? 'no labels' : `the labels ${pairs.join(' ')}`;
  return { document, text: `host ${found.shown} now has ${text}\n` };
};

export const drainNode: Run<DrainOptions, JsonOf<typeof hostSettingsJson>> = async (call, context) => {
  const found = await resolveNode(context, call.names[0] ?? '');
  const drained = !call.options.undo;
  const notes = drained ? await warnOfFewerVoters(context, found) : [];
  const document = await changeSettings(context, found, { drained });
  const text = drained
    ? 'is drained: it gets no new volumes, and other hosts run etcd. Its containers stay on it, and without --move also its volumes'
    : 'is no longer drained: it can get new volumes and run etcd';
  return { document, text: `host ${found.shown} ${text}\n`, notes };
};

/**
 * Returns a warning if etcd runs on fewer hosts after the drain, because it then tolerates fewer failures.
 */
export async function warnOfFewerVoters(
  { admin }: CommandContext,
  { node, nodes }: FoundNode,
): Promise<string[]> {
  const { formation } = await admin.get('/v1/cluster');
  if (formation === undefined) return [];
  const before = votersFor(formation.voters, nodes);
  const rest = nodes.filter((other) => other !== node);
  const after = votersFor(formation.voters, rest);
  if (after >= before) return [];
  const tolerance =
    after < 3
      ? 'it stops if that host fails'
      : `it tolerates the failure of ${String(Math.floor(after / 2))} of them`;
  return [
    `etcd will run on ${count(after, 'host')} instead of ${String(before)}: ${tolerance}`,
    'so reboot no host that runs etcd until you have added another, or have run this command with --undo',
  ];
}

export const removeNode: Run<RemoveOptions, JsonOf<typeof removedHostJson>> = async (call, context) => {
  const { node, shown } = await resolveNode(context, call.names[0] ?? '');
  const force = call.options.force ? '1' : undefined;
  await context.admin.remove('/v1/nodes/:node', { node: node.id, force });
  const notes = await untilMemberIsGone(context, node.id);
  return { document: { removed: node.id }, text: `removed host ${shown} from the cluster\n`, notes };
};

/** This is longer than a lost host can keep the manager lock. */
const MEMBER_MS = 30_000;

/**
 * Waits until the etcd member of a removed host is gone too, so that the next command finds none. Returns
 * notes for the user.
 */
async function untilMemberIsGone(context: CommandContext, removed: string): Promise<string[]> {
  try {
    await waitFor(context, {
      timeoutMs: MEMBER_MS,
      poll: (pollMs) => context.admin.get('/v1/cluster', {}, pollMs),
      missing: ({ formation }) =>
        formation?.members.some(({ node, healthy }) => !healthy && (node === null || node === removed))
          ? 'removing its etcd member'
          : null,
      reason: ({ formation }) => formation?.doing ?? null,
    });
    return [];
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    return [`the removal of its etcd member has ${reason.message}`];
  }
}

interface NodeSettings extends Pick<AnswerOf<'POST', '/v1/nodes/:node/settings'>, 'labels' | 'drained'> {
  readonly node: string;
}

export async function changeSettings(
  { admin }: CommandContext,
  { node }: FoundNode,
  request: NodeChange,
): Promise<NodeSettings> {
  const { labels, drained } = await admin.post('/v1/nodes/:node/settings', { node: node.id, ...request });
  return { node: node.id, labels, drained };
}

export interface FoundNode {
  readonly node: NodeMessage;
  /** Its name for messages. */
  readonly shown: string;
  /** All nodes of the cluster. */
  readonly nodes: readonly NodeMessage[];
}

/**
 * Finds the node that the user means.
 * @param name an ID or a host name, as typed
 * @throws Failure unless exactly one node matches
 */
export async function resolveNode(context: CommandContext, name: string): Promise<FoundNode> {
  const { nodes } = await askNodes(context);
  const node = findNode(nodes, name);
  if (node instanceof Failure) throw node;
  return { node, shown: namesOfNodes(nodes)(node.id), nodes };
}

/**
 * Parses `KEY=VALUE`, which sets a label, and `KEY-`, which removes it (null).
 * @throws Failure `usage`
 */
export function parseLabelChanges(texts: readonly string[]): Readonly<Record<string, string | null>> {
  const labels = new Map<string, string | null>();
  for (const text of texts) {
    const [, name, value = null] = /^([^=]+)=(.*)$/s.exec(text) ?? /^([^=]+)-$/.exec(text) ?? [];
    if (name === undefined)
      throw new Failure(
        exitCodes.usage,
        `invalid label ${quote(text)}: use KEY=VALUE to set it, or KEY- to remove it`,
      );
    if (labels.has(name)) throw new Failure(exitCodes.usage, `label ${quote(name)} is given more than once`);
    labels.set(name, value);
  }
  return Object.fromEntries(labels);
}

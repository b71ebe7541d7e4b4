/** Lists and inspects nodes, and finds them by the names that users type. */
import type { NodeMessage, NodesMessage, VolumeMessage } from '../admin/messages.js';
import { type NameOf, namesOfHosts } from '../lib/host-names.js';
import { few, quote } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, type QuietOption, type Run } from './command.js';
import { type InspectOptions, notFound, showFound } from './inspect.js';
import { facts, size, span, table } from './output/table.js';

export const listNodes: Run<QuietOption> = async (call, context) => {
  const { nodes, problem } = await askNodes(context);
  const nameOf = namesOfNodes(nodes);
  const rows = nodes.map((node) => row(node, nameOf(node.id)));
  return {
    document: { nodes, problem },
    items: nodes,
    text: call.options.quiet
      ? nodes.map(({ id }) => `${id}\n`).join('')
      : table(['HOST', 'STATE', 'ADDRESS', 'ENGINE', 'PLUGIN', 'FREE'], rows),
    notes: problem === null ? [] : [`the state of the hosts is unknown: ${problem}`],
  };
};

export const inspectNodes: Run<InspectOptions> = async (call, context) => {
  const { nodes } = await askNodes(context);
  const found = call.names.map((name) => findNode(nodes, name));
  return showFound(call, found, details);
};

export function askNodes({ admin }: Pick<CommandContext, 'admin'>): Promise<NodesMessage> {
  return admin.get('/v1/nodes');
}

/**
 * Finds a node by its name, its ID, or the start of its ID. Returns a Failure unless exactly one node
 * matches.
 */
export function findNode(nodes: readonly NodeMessage[], name: string): NodeMessage | Failure {
  const nameOf = namesOfNodes(nodes);
  const exact = nodes.find(({ id }) => id === name) ?? nodes.find(({ id }) => nameOf(id) === name);
  if (exact) return exact;
  const byHost = nodes.filter(({ hostname }) => hostname === name);
  const found = byHost.length > 0 ? byHost : nodes.filter(({ id }) => id.startsWith(name));
  const [only] = found;
  if (only && found.length === 1) return only;
  const namesOf = (some: readonly NodeMessage[]) => some.map(({ id }) => nameOf(id));
  if (!only) return notFound('node', name, namesOf(nodes));
  const text = `${quote(name)} matches more than one node: use one of ${few(namesOf(found))}`;
  return new Failure(exitCodes.failed, text);
}

/**
 * Returns the function that names a node for users.
 * @param volumes supply the names of removed hosts that still store volumes
 */
export function namesOfNodes(nodes: readonly NodeMessage[], volumes: readonly VolumeMessage[] = []): NameOf {
  const removed = new Map(
    volumes.flatMap(({ status }) => [
      [status.node, status.host],
      [status.attachedTo, status.attachedHost],
    ]),
  );
  const nameOf = namesOfHosts(nodes);
  return (id) => (nodes.some((node) => node.id === id) ? nameOf(id) : (removed.get(id) ?? id));
}

/** Returns the state of a node for users. A stopped plugin is shown as a separate state. */
export function shownState({ state, isStopped }: NodeMessage): string {
  return isStopped === true ? 'plugin stopped' : state;
}

/** Describes the state of a node in full, for example `unavailable 3 min, drained`. */
export function stateOf(node: NodeMessage): string {
  const { unavailableSeconds, drained, error } = node;
  const duration = unavailableSeconds === null ? '' : ` ${span(unavailableSeconds)}`;
  return `${shownState(node)}${duration}${drained ? ', drained' : ''}${error === '' ? '' : ', no valid record'}`;
}

function row(node: NodeMessage, name: string): readonly string[] {
  const { self, address, engineVersion, pluginVersion } = node;
  const free = Object.values(node.pools).reduce((sum, { freeBytes }) => sum + freeBytes, 0);
  const shown = Object.keys(node.pools).length === 0 ? '' : size(free);
  return [self ? `${name} *` : name, stateOf(node), address, engineVersion, pluginVersion, shown];
}

function details(node: NodeMessage): string {
  const pools = Object.entries(node.pools).map(
    ([name, { freeBytes, sizeBytes }]) => `${name}: ${size(freeBytes)} free of ${size(sizeBytes)}`,
  );
  const labels = Object.entries(node.labels).map(([name, value]) => `${name}=${value}`);
  return facts([
    ['host', node.self ? `${node.hostname} (this host)` : node.hostname],
    ['node ID', node.id],
    ['state', node.since === null ? stateOf(node) : `${stateOf(node)}, plugin started ${node.since}`],
    ['address', node.address],
    ['engine', node.engineVersion],
    ['plugin', node.pluginVersion],
    ['pools', pools.join('; ')],
    ['labels', labels.join(' ')],
    ['error', node.error],
  ]);
}

/** Lists and inspects nodes, and finds them by the names that users type. */
import type { NodeMessage, NodesMessage } from '../admin/messages.js';
import { namesOfNodes } from '../admin/host-names.js';
import { few, quote } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Run } from './command.js';
import { type InspectOptions, notFound, showFound } from './inspect.js';
import { type ListOptions, listOf } from './output/listing.js';
import { facts, size, span } from './output/table.js';
import type { hostJson, hostRowJson } from './json/cluster.js';
import type { JsonOf } from './json/shape.js';

export const listNodes: Run<ListOptions, readonly JsonOf<typeof hostRowJson>[]> = async (call, context) => {
  const { nodes, problem } = await askNodes(context);
  const nameOf = namesOfNodes(nodes);
  const rows = new Map(nodes.map((node) => [node.id, row(node, nameOf(node.id))]));
  const items = nodes.map((node) => ({
    ...node,
    name: nameOf(node.id),
    host: nameOf(node.id),
    state: shownState(node),
    engine: node.engineVersion,
    plugin: node.pluginVersion,
    free: freeSpaceOf(node),
  }));
  const heads = ['HOST', 'STATE', 'ADDRESS', 'ENGINE', 'PLUGIN', 'FREE'];
  return {
    ...listOf({ items, heads, rowOf: ({ id }) => rows.get(id) ?? [], idOf: ({ id }) => id }, call.options),
    notes: problem === null ? [] : [`the state of the hosts is unknown: ${problem}`],
  };
};

export const inspectNodes: Run<InspectOptions, readonly JsonOf<typeof hostJson>[]> = async (
  call,
  context,
) => {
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
  if (!only) return notFound('host', name, namesOf(nodes));
  const text = `${quote(name)} matches more than one host: use one of ${few(namesOf(found))}`;
  return new Failure(exitCodes.failed, text);
}

/** Returns the state of a node for users. A stopped plugin is shown as a separate state. */
export function shownState({ state, isStopped }: NodeMessage): JsonOf<typeof hostJson>['state'] {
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
  return [self ? `${name} *` : name, stateOf(node), address, engineVersion, pluginVersion, freeSpaceOf(node)];
}

/** Counts each disk once, however many pools are on it or grow into it. */
function freeSpaceOf({ pools }: NodeMessage): string {
  const byDisk = new Map<string, number>();
  const add = (disk: string, bytes: number) => byDisk.set(disk, Math.max(bytes, byDisk.get(disk) ?? 0));
  for (const [name, { disk = name, freeBytes, growth }] of Object.entries(pools)) {
    add(disk, freeBytes - (growth?.bytes ?? 0));
    if (growth) add(growth.disk, growth.bytes);
  }
  return byDisk.size === 0 ? '' : size([...byDisk.values()].reduce((sum, bytes) => sum + bytes, 0));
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

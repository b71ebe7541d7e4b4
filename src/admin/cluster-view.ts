/**
 * Shows the cluster and its nodes: from shared state, or from this host's cache if shared state does not
 * answer.
 */
import { type Ctx, withDeadline } from '../context.js';
import { isNearlyFull } from '../dataplane/pools/pool-space.js';
import { AppError } from '../errors.js';
import type { Codec } from '../cluster/state/codec.js';
import { findEtcdError } from '../cluster/state/etcd-error.js';
import { keys } from '../cluster/state/keys.js';
import { type NodeRecord, records } from '../cluster/state/records.js';
import type { RecordCache } from '../cluster/state/record-cache.js';
import type { Entry, State } from '../cluster/state/state.js';
import type { Liveness } from '../volumes/records/liveness.js';
import type {
  ClusterMessage,
  FormationMessage,
  NodeMessage,
  NodesMessage,
  StateLocation,
} from './messages.js';

export interface ClusterViewDeps {
  readonly node: string;
  /** Shared state. Calls fail if this host knows volumes and the shared state belongs to another cluster. */
  readonly state: State;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
  readonly etcd: StateLocation;
  /**
   * Null if the plugin does not run its own etcd, or if it only lists volumes because NODE_ID was changed.
   */
  readonly formation: ((ctx: Ctx) => Promise<FormationMessage>) | null;
}

/** An etcd that answers more slowly has a problem, and users do not want to wait longer. */
const TIMEOUT_MS = 3000;

/** Describes the cluster. No method rejects: if shared state does not answer, the result says so. */
export interface ClusterView {
  cluster(ctx: Ctx): Promise<ClusterMessage>;
  nodes(ctx: Ctx): Promise<NodesMessage>;
}

/**
 * Creates the view.
 * @param timeoutMs how long it waits for shared state
 */
export function createClusterView(deps: ClusterViewDeps, timeoutMs = TIMEOUT_MS): ClusterView {
  return {
    cluster: (ctx: Ctx) => readCluster(withDeadline(ctx, timeoutMs), deps),
    nodes: (ctx: Ctx) => readNodes(withDeadline(ctx, timeoutMs), deps),
  };
}

/**
 * Says why shared state did not answer. After a timeout it prefers the last error of etcd, which says more.
 */
function problemOf(reason: unknown, { etcd }: ClusterViewDeps): string {
  const { code, message } = AppError.from(reason);
  if (code !== 'deadline_exceeded' || etcd.none === true) return message;
  return (
    findEtcdError(reason)?.message ?? `etcd at ${etcd.endpoints.join(', ')} does not answer (${message})`
  );
}

async function readCluster(ctx: Ctx, deps: ClusterViewDeps): Promise<ClusterMessage> {
  const startedAt = performance.now();
  const { entries, problem } = await deps.state.range(ctx, keys.cluster).then(
    (found) => ({ entries: found.entries, problem: null }),
    (reason: unknown) => ({ entries: [], problem: problemOf(reason, deps) }),
  );
  const answerMs = problem === null ? Math.round(performance.now() - startedAt) : null;
  const entry = entries.find(({ key }) => key === keys.cluster) ?? deps.cache.get(keys.cluster);
  const { record } = read(records.cluster, entry ?? undefined);
  const formation = await deps.formation?.(ctx);
  return {
    id: record?.id ?? null,
    createdAt: record?.createdAt ?? null,
    node: deps.node,
    etcd: { ...deps.etcd, usable: problem === null, problem, answerMs },
    ...(formation && { formation }),
  };
}

type EntriesByNode = ReadonlyMap<string, Entry>;

interface NodeEntries {
  readonly known: EntriesByNode;
  readonly settings: EntriesByNode;
  readonly duplicates: EntriesByNode;
  /** Null if shared state could not be read. */
  readonly heartbeats: EntriesByNode | null;
}

async function readNodes(ctx: Ctx, deps: ClusterViewDeps): Promise<NodesMessage> {
  const byNode = (prefix: string, entries: readonly Entry[]): EntriesByNode =>
    new Map(entries.map((entry) => [entry.key.slice(prefix.length), entry]));
  const range = async (prefix: string) => byNode(prefix, (await deps.state.range(ctx, prefix)).entries);
  const list = (prefix: string) => byNode(prefix, deps.cache.list(prefix));
  try {
    const [known, settings, duplicates, heartbeats] = await Promise.all([
      range(keys.nodes),
      range(keys.allNodeSettings),
      range(keys.duplicateNodes),
      range(keys.allAlive),
    ]);
    return { nodes: nodesOf(deps, { known, settings, duplicates, heartbeats }), problem: null };
  } catch (reason) {
    const [known, settings] = [list(keys.nodes), list(keys.allNodeSettings)];
    const nodes = nodesOf(deps, { known, settings, duplicates: new Map(), heartbeats: null });
    return { nodes, problem: problemOf(reason, deps) };
  }
}

function nodesOf(deps: ClusterViewDeps, entries: NodeEntries): NodeMessage[] {
  // A new node may have a heartbeat before it has a record.
  const ids = new Set([...entries.known.keys(), ...(entries.heartbeats?.keys() ?? [])]);
  return [...ids]
    .map((id) => nodeOf(deps, id, entries))
    .sort((a, b) => a.hostname.localeCompare(b.hostname) || a.id.localeCompare(b.id));
}

/** What the view shows of a node without a valid record. */
const noRecord: NodeRecord = {
  schema: 1,
  id: '',
  hostname: '',
  address: '',
  engineVersion: '',
  pluginVersion: '',
  pools: {},
  labels: {},
};

/** Leaves out each list that is empty. */
function poolProblemsOf({
  pools,
  unmountedPools = [],
}: Pick<NodeRecord, 'pools' | 'unmountedPools'>): Pick<NodeMessage, 'fullPools' | 'unmountedPools'> {
  const fullPools = Object.entries(pools).flatMap(([name, space]) => (isNearlyFull(space) ? [name] : []));
  return {
    fullPools: fullPools.length > 0 ? fullPools : undefined,
    unmountedPools: unmountedPools.length > 0 ? unmountedPools : undefined,
  };
}

function nodeOf(
  deps: ClusterViewDeps,
  id: string,
  { known, settings, duplicates, heartbeats }: NodeEntries,
): NodeMessage {
  const { record, error } = read(records.node, known.get(id));
  const { hostname, address, engineVersion, pluginVersion, pools, labels, problems } = record ?? noRecord;
  const state = stateOf(heartbeats, id, deps);
  const duplicate = read(records.duplicateNode, duplicates.get(id)).record;
  return {
    id,
    self: id === deps.node,
    ...state,
    hostname,
    address,
    engineVersion,
    pluginVersion,
    pools,
    labels,
    error,
    drained: read(records.nodeSettings, settings.get(id)).record?.drained === true,
    // Volume problems that an earlier process of the node's plugin reported are outdated.
    ...(problems?.since === state.since && { problems: problems.volumes }),
    ...(problems?.since === state.since && problems.containers && { containers: problems.containers }),
    ...(problems?.since === state.since && problems.disk !== undefined && { diskProblem: problems.disk }),
    ...poolProblemsOf(record ?? noRecord),
    ...(record?.engineDisk && { engineDisk: record.engineDisk }),
    ...(duplicate && { duplicate: `${duplicate.hostname} (${duplicate.address})` }),
  };
}

function stateOf(
  heartbeats: EntriesByNode | null,
  id: string,
  { liveness, node }: ClusterViewDeps,
): Pick<NodeMessage, 'state' | 'isStopped' | 'since' | 'unavailableSeconds'> {
  if (heartbeats === null) return { state: 'unknown', since: null, unavailableSeconds: null };
  const heartbeat = heartbeats.get(id);
  if (heartbeat !== undefined) {
    const { record } = read(records.alive, heartbeat);
    // This process runs, even if it has not replaced the heartbeat of the last one yet.
    const isStopped = record?.isPluginStopped === true && id !== node;
    return {
      state: 'alive',
      ...(isStopped && { isStopped }),
      since: record?.since ?? null,
      unavailableSeconds: null,
    };
  }
  const unavailableSeconds = Math.floor((liveness.unavailableMs(id) ?? 0) / 1000) || null;
  return { state: 'unavailable', since: null, unavailableSeconds };
}

/** Returns the error instead of throwing it, so that a damaged record does not hide the others. */
function read<T>(
  codec: Codec<T>,
  entry: Entry | undefined,
): { readonly record: T | null; readonly error: string } {
  if (entry === undefined)
    return { record: null, error: 'its plugin has not written its record to etcd yet' };
  try {
    return { record: codec.decode(entry.key, entry.value), error: '' };
  } catch (reason) {
    return { record: null, error: AppError.from(reason).message };
  }
}

/**
 * Reports about this host in shared state: heartbeat, containers, events, registrations. Also provides the
 * metrics.
 */
import type { ObservedMessage, RegistryMessage } from '../../admin/messages.js';
import type { Ctx } from '../../context.js';
import type { DiskWatch } from '../../dataplane/disk-watch.js';
import { readPools } from '../../dataplane/pools/file/pool-directory.js';
import type { Engine } from '../../docker/engine.js';
import type { DockerEvent } from '../../docker/docker-event.js';
import { EventStream } from '../../docker/event-stream.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { InventoryReporter } from '../../cluster/inventory/reporter.js';
import { attempt } from '../../lib/attempt.js';
import { sleep } from '../../lib/sleep.js';
import { roleInEvent } from '../../docker/container-labels.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import type { ClusterFacts } from '../../registrator/cluster-metrics.js';
import { Journal } from '../../registrator/journal.js';
import { createMetrics } from '../../registrator/metrics.js';
import { Heartbeat, type NodeDescription } from './heartbeat.js';
import { startPluginRegistrator } from './plugin-registrator.js';
import { keys } from '../../cluster/state/keys.js';
import { nodeSettingsOf } from '../../volumes/records/known-volumes.js';
import type { LinkRecord } from '../../cluster/state/records.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import type { Liveness } from '../../volumes/records/liveness.js';
import type { Upkeep } from '../../volumes/upkeep/upkeep.js';
import type { VolumeUse } from '../../volumes/space/volume-use.js';
import type { WaitingContainers } from '../../volumes/waiting/waiting-containers.js';
import type { Config } from '../../config/config.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { RoleContainers } from '../../dataplane/roles/role-container.js';
import type { SharedState } from '../startup/shared-state.js';
import type { SpaceReports } from '../../volumes/space/space-reports.js';
import type { DuplicateNode } from './duplicate-node.js';
import type { PoolService } from '../../volumes/pools/pool-service.js';
import type { Services } from '../services.js';

export interface ReporterDeps {
  readonly config: Config;
  readonly identity: NodeIdentity;
  /** The version of the plugin. */
  readonly version: string;
  /** Changes when the host restarts (duplicate-node.ts). */
  readonly boot: string;
  /** True if no other host can use shared state. */
  readonly isAlone: boolean;
  readonly duplicate: DuplicateNode;
  readonly linkRecord: LinkRecord | null;
  readonly engine: Engine;
  readonly paths: HostPaths;
  readonly shared: SharedState;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
  readonly roles: RoleContainers;
  readonly disks: DiskWatch;
  readonly use: VolumeUse;
  readonly pools: PoolService;
  readonly spaces: SpaceReports;
  readonly probeCluster: () => Promise<ClusterFacts>;
  readonly ownEvents: OwnEvents;
  readonly upkeep: Upkeep;
  readonly waiting: WaitingContainers;
  readonly services: Services;
  /** Returns the problems of volumes on this host, by volume name. */
  readonly problems: () => Readonly<Record<string, string>>;
  /** Returns the names of the volumes whose data is missing on this host. */
  readonly lostVolumes: () => readonly string[];
}

/** How the reporter reaches the other background tasks. */
export interface ReporterCallbacks {
  readonly isHealthy: () => boolean;
  /** Is called when somebody has removed etcd's container. */
  readonly onEtcdRemoved: () => void;
}

/** Metrics in the format of Prometheus. */
export interface MetricsText {
  readonly contentType: string;
  readonly text: string;
}

/** The running tasks that report about this host. */
export interface Reporter {
  stats(): ObservedMessage;
  /** Writes the record of this host if its reports about volumes have changed. */
  reportVolumes(): void;
  /** Writes the record of this host now. Never rejects, and waits only briefly for etcd. */
  publishNode(): Promise<void>;
  /** Returns true while the heartbeat of this host may have expired. */
  readonly isCutOff: () => boolean;
  /** Returns true while the stream of Docker's events is connected. */
  isEventStreamConnected(): boolean;
  /** Returns the state of the registrator, or null until it runs. */
  registry(): RegistryMessage | null;
  metrics(): Promise<MetricsText>;
  close(): Promise<void>;
}

const NODE_INTERVAL_MS = 30_000;
const PUBLISH_MS = 3000;

/** Starts to follow Docker's events, and to report about this host. */
export function startReporter(ctx: Ctx, deps: ReporterDeps, callbacks: ReporterCallbacks): Reporter {
  const { config, paths } = deps;
  const stream = new EventStream({ socketPath: paths.view(config.dockerSocket), log: ctx.log });
  const { journal, inventory } = recordContainers(ctx, deps, stream);
  const node = keepNodeRecord(ctx, deps);
  const metrics = createMetrics(() => {
    const found = registrator.stats();
    return {
      stream: stream.stats(),
      journal: journal.stats(),
      healthy: callbacks.isHealthy(),
      volumes: deps.use.all(),
      pools: deps.use.pools(),
      unmountedPools: deps.pools.unmounted(),
      ...(found && { registrator: found }),
    };
  }, deps.services.metrics);
  stream.subscribe((item) => {
    metrics.event(item, Date.now());
    deps.upkeep.onEvent(item);
    deps.waiting.onEvent(item);
    deps.services.onDockerEvent(item);
    if (item.kind === 'event' && isEtcdRemoved(item.event)) callbacks.onEtcdRemoved();
  });
  deps.ownEvents.subscribe((item) => {
    metrics.event(item, Date.now());
    journal.accept(item);
  });
  const registrator = startPluginRegistrator(ctx, deps, { stream, evaluated: metrics.evaluated });
  return {
    stats: () => ({ stream: stream.stats(), journal: journal.stats(), registrator: registrator.stats() }),
    reportVolumes: followVolumes(deps, node),
    publishNode: () => Promise.race([node.refresh(), sleep(PUBLISH_MS)]),
    isCutOff: () => node.isLost,
    isEventStreamConnected: () => stream.stats().connected,
    registry: () => registrator.stats(),
    metrics: async () => ({
      contentType: metrics.contentType,
      text: await metrics.text(await deps.probeCluster()),
    }),
    async close(): Promise<void> {
      stream.close();
      await Promise.all([journal.close(), node.close(), inventory.close(), registrator.close()]);
    },
  };
}

/** Starts to write the events and the list of this host's containers into shared state. */
function recordContainers(
  { log }: Ctx,
  { config, duplicate, engine, identity: { node }, shared: { state } }: ReporterDeps,
  stream: EventStream,
): { readonly journal: Journal; readonly inventory: InventoryReporter } {
  const { maxCount: maxRecords, maxAgeMs, includeRoutine } = config.events;
  return {
    journal: new Journal({ state, stream, node, log, limits: { maxRecords, maxAgeMs, includeRoutine } }),
    inventory: new InventoryReporter({ state, stream, node, log, engine, duplicate }),
  };
}

/** Returns a function that writes this host's record if its reports about volumes have changed. */
function followVolumes(deps: ReporterDeps, node: Heartbeat): () => void {
  const reportVolumes = whenChanged(
    () => [deps.problems(), deps.spaces.forRecord(), deps.waiting.problems()],
    () => void node.refresh(),
  );
  // Copy what other hosts report about this host's volumes now, because their reports disappear if they leave
  // the cluster.
  deps.cache.onChange((changed) => {
    if (changed.some((key) => key.startsWith(keys.nodes))) reportVolumes();
  });
  return reportVolumes;
}

/** Returns a function that calls `changed` if `read` returns something else than at its last call. */
function whenChanged(read: () => object, changed: () => void): () => void {
  let last = JSON.stringify(attempt(read) ?? {});
  return () => {
    const before = last;
    last = JSON.stringify(attempt(read) ?? {});
    if (last !== before) changed();
  };
}

function isEtcdRemoved({ type, action, attributes }: DockerEvent): boolean {
  return type === 'container' && action === 'destroy' && roleInEvent(attributes) === 'etcd';
}

function keepNodeRecord(ctx: Ctx, deps: ReporterDeps): Heartbeat {
  const { config, identity, cache, shared } = deps;
  const heartbeat = new Heartbeat({
    state: shared.state,
    node: identity.node,
    address: config.targetAddress,
    boot: deps.boot,
    duplicate: deps.duplicate,
    isAlone: deps.isAlone,
    log: ctx.log,
    intervalMs: NODE_INTERVAL_MS,
    leaseMs: config.heartbeatMs,
    spaces: deps.spaces,
    problems: deps.problems,
    lostVolumes: deps.lostVolumes,
    containerProblems: () => deps.waiting.problems(),
    diskProblem: () => deps.disks.problem(),
    isInUse: () => deps.upkeep.hasMounts(),
    isLeaving: () => shared.cluster?.isLeaving === true,
    describe: async () => ({ ...(await describeNode(ctx, deps)), unmountedPools: deps.pools.unmounted() }),
  });
  // The refresh finds out at once whether another host with this node ID has written the heartbeat.
  deps.liveness.onHeartbeat((node) => {
    if (node === identity.node) void heartbeat.refresh();
  });
  const settings = keys.nodeSettings(identity.node);
  cache.onChange((changed) => {
    // Skip a deletion of the settings: it means that the node was removed from the cluster, and its record
    // must not be written again.
    if (changed.includes(settings) && cache.get(settings) !== null) void heartbeat.refresh();
  });
  return heartbeat;
}

async function describeNode(ctx: Ctx, deps: ReporterDeps): Promise<NodeDescription> {
  const { cache, config, engine, identity, paths } = deps;
  const info = await engine.info(ctx);
  return {
    id: identity.node,
    hostname: info.hostname,
    address: config.targetAddress,
    engineVersion: info.version,
    pluginVersion: deps.version,
    pools: await readPools(paths),
    // Labels from `docker openebs host label` override the setting NODE_LABELS, which overrides labels of the
    // engine.
    labels: { ...info.labels, ...config.nodeLabels, ...nodeSettingsOf(cache, identity.node).labels },
    facts: info.facts,
    link: deps.linkRecord,
  };
}

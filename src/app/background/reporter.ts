/**
 * Reports about this host in shared state: heartbeat, containers, events, registrations. Also provides the
 * metrics.
 */
import type { ObservedMessage, RegistryMessage } from '../../admin/messages.js';
import type { Ctx } from '../../context.js';
import { readPools } from '../../dataplane/pools/file/pool-directory.js';
import type { DockerEvent } from '../../docker/docker-event.js';
import { EventStream } from '../../docker/event-stream.js';
import { InventoryReporter } from '../../cluster/inventory/reporter.js';
import { attempt } from '../../lib/attempt.js';
import { sleep } from '../../lib/sleep.js';
import { roleInEvent } from '../../docker/container-labels.js';
import type { ClusterFacts } from '../../registrator/cluster-metrics.js';
import { Journal } from '../../registrator/journal.js';
import { createMetrics } from '../../registrator/metrics.js';
import { readEngineDisk } from './engine-disk.js';
import { Heartbeat, type NodeDescription } from './heartbeat.js';
import { startPluginRegistrator } from './plugin-registrator.js';
import { keys } from '../../cluster/state/keys.js';
import { nodeSettingsOf } from '../../volumes/records/known-volumes.js';
import type { BackgroundParts } from './parts.js';
import { findLostAddress } from './lost-address.js';

/** How the reporter reaches the other background tasks. */
export interface ReporterCallbacks {
  readonly probeCluster: () => Promise<ClusterFacts>;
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
export function startReporter(ctx: Ctx, parts: BackgroundParts, callbacks: ReporterCallbacks): Reporter {
  const { config, paths } = parts.host;
  const stream = new EventStream({ socketPath: paths.view(config.dockerSocket), log: ctx.log });
  const { journal, inventory } = recordContainers(ctx, parts, stream);
  const node = keepNodeRecord(ctx, parts);
  const metrics = createMetrics(() => {
    const found = registrator.stats();
    return {
      stream: stream.stats(),
      journal: journal.stats(),
      healthy: callbacks.isHealthy(),
      volumes: parts.core.use.all(),
      pools: parts.core.use.pools(),
      unmountedPools: parts.volumes.poolService.unmounted(),
      ...(found && { registrator: found }),
    };
  }, parts.services.metrics);
  stream.subscribe((item) => {
    metrics.event(item, Date.now());
    parts.volumes.upkeep.onEvent(item);
    parts.volumes.waiting.onEvent(item);
    parts.volumes.pathMounts.onEvent(item);
    parts.services.onDockerEvent(item);
    if (item.kind === 'event' && isEtcdRemoved(item.event)) callbacks.onEtcdRemoved();
  });
  parts.core.events.subscribe((item) => {
    metrics.event(item, Date.now());
    journal.accept(item);
  });
  const registrator = startPluginRegistrator(ctx, parts, { stream, evaluated: metrics.evaluated });
  return {
    stats: () => ({ stream: stream.stats(), journal: journal.stats(), registrator: registrator.stats() }),
    reportVolumes: followVolumes(parts, node),
    publishNode: () => Promise.race([node.refresh(), sleep(PUBLISH_MS)]),
    isCutOff: () => node.isLost,
    isEventStreamConnected: () => stream.stats().connected,
    registry: () => registrator.stats(),
    metrics: async () => ({
      contentType: metrics.contentType,
      text: await metrics.text(await callbacks.probeCluster()),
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
  { core }: BackgroundParts,
  stream: EventStream,
): { readonly journal: Journal; readonly inventory: InventoryReporter } {
  const { config, duplicate, engine, node, state } = core;
  const { maxCount: maxRecords, maxAgeMs, includeRoutine } = config.events;
  return {
    journal: new Journal({ state, stream, node, log, limits: { maxRecords, maxAgeMs, includeRoutine } }),
    inventory: new InventoryReporter({ state, stream, node, log, engine, duplicate }),
  };
}

/** Returns a function that writes this host's record if its reports about volumes have changed. */
function followVolumes(parts: BackgroundParts, node: Heartbeat): () => void {
  const reportVolumes = whenChanged(
    () => [volumeProblems(parts), parts.volumes.spaces.forRecord(), parts.volumes.waiting.problems()],
    () => void node.refresh(),
  );
  // Copy what other hosts report about this host's volumes now, because their reports disappear if they leave
  // the cluster.
  parts.cluster.cache.onChange((changed) => {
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

function keepNodeRecord(ctx: Ctx, parts: BackgroundParts): Heartbeat {
  const { config, identity, shared } = parts.host;
  const { cache } = parts.cluster;
  const heartbeat = new Heartbeat({
    state: parts.cluster.state,
    node: identity.node,
    address: config.targetAddress,
    boot: parts.cluster.boot,
    duplicate: parts.cluster.duplicate,
    isAlone: parts.cluster.isAlone,
    onOutage() {
      parts.cluster.liveness.noteOutage();
    },
    log: ctx.log,
    intervalMs: NODE_INTERVAL_MS,
    leaseMs: config.heartbeatMs,
    spaces: parts.volumes.spaces,
    problems: () => volumeProblems(parts),
    lostVolumes: () => parts.volumes.service.lostVolumes(),
    containerProblems: () => parts.volumes.waiting.problems(),
    diskProblem: () => parts.core.disks.problem(),
    isInUse: () => parts.volumes.upkeep.hasMounts(),
    isLeaving: () => shared.cluster?.isLeaving === true,
    describe: async () => ({
      ...(await describeNode(ctx, parts)),
      unmountedPools: parts.volumes.poolService.unmounted(),
    }),
  });
  // The refresh finds out at once whether another host with this node ID has written the heartbeat.
  parts.cluster.liveness.onHeartbeat((node) => {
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

async function describeNode(ctx: Ctx, parts: BackgroundParts): Promise<NodeDescription> {
  const { cache } = parts.cluster;
  const { config, engine, identity, paths } = parts.host;
  const info = await engine.info(ctx);
  const pools = await readPools(paths);
  return {
    id: identity.node,
    hostname: info.hostname,
    address: config.targetAddress,
    engineVersion: info.version,
    pluginVersion: parts.host.build.version,
    pools,
    engineDisk: await readEngineDisk(parts.host.appDirectory, pools),
    // Labels from `docker openebs host label` override the setting NODE_LABELS, which overrides labels of the
    // engine.
    labels: { ...info.labels, ...config.nodeLabels, ...nodeSettingsOf(cache, identity.node).labels },
    facts: info.facts,
    link: parts.cluster.linkRecord,
  };
}

/**
 * Returns the problems on this host by volume name. The empty name has those that concern no single volume.
 */
function volumeProblems({ cluster, core, host, volumes }: BackgroundParts): Readonly<Record<string, string>> {
  const ofHost = [findLostAddress({ ...host, ...cluster }), core.hidden.summary()].filter(
    (one) => one !== null,
  );
  return { ...volumes.service.problems(), ...(ofHost.length > 0 && { '': ofHost.join('. Also, ') }) };
}

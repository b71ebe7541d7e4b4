/** Reports about this host in shared state: heartbeat, containers, events, registrations. Also provides the metrics. */
import type { ObservedMessage, RegistryMessage } from '../admin/messages.js';
import type { Ctx } from '../context.js';
import { readPools } from '../dataplane/store/file/pools.js';
import type { Engine } from '../docker/engine.js';
import type { DockerEvent } from '../docker/docker-event.js';
import { EventStream } from '../docker/event-stream.js';
import { InventoryReporter } from '../inventory/reporter.js';
import { attempt } from '../lib/attempt.js';
import { roleInEvent } from '../lib/container-labels.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import { Journal } from '../registrator/journal.js';
import { createMetrics } from '../registrator/metrics.js';
import { Heartbeat, type HeartbeatOptions } from './heartbeat.js';
import { type PluginRegistratorDeps, startPluginRegistrator } from './plugin-registrator.js';
import { keys } from '../state/keys.js';
import { settingsOf } from '../volumes/records/known-volumes.js';
import { type LinkRecord, records } from '../state/records.js';
import type { RecordCache } from '../state/record-cache.js';
import type { State } from '../state/state.js';
import type { Liveness } from '../volumes/records/liveness.js';
import type { Upkeep } from '../volumes/upkeep/upkeep.js';
import type { VolumeUse } from '../volumes/space/volume-use.js';
import type { WaitingContainers } from '../volumes/waiting/waiting-containers.js';

/** What the reports about this host need. */
export interface ReporterDeps
  extends
    Omit<PluginRegistratorDeps, 'stream' | 'evaluated'>,
    Pick<
      HeartbeatOptions,
      'isInUse' | 'problems' | 'lostVolumes' | 'spaces' | 'duplicate' | 'boot' | 'isAlone'
    > {
  readonly engine: Engine;
  readonly cache: Pick<RecordCache, 'get' | 'onChange'>;
  readonly isHealthy: () => boolean;
  readonly use: Pick<VolumeUse, 'all' | 'pools'>;
  readonly liveness: Pick<Liveness, 'onHeartbeat'>;
  /** Ends the pause before the next check of etcd. Called when somebody has removed etcd's container. */
  readonly etcdCheck: { request(): void };
  readonly version: string;
  readonly linkRecord: LinkRecord | null;
  readonly upkeep: Pick<Upkeep, 'hear'>;
  readonly waiting: Pick<WaitingContainers, 'hear' | 'problems'>;
}

/** Metrics in the format of Prometheus. */
export interface Metrics {
  readonly contentType: string;
  readonly text: string;
}

/** The running tasks that report about this host. */
export interface Reporter {
  stats(): ObservedMessage;
  /** Writes the record of this host if its reports about volumes have changed. */
  reportVolumes(): void;
  /** Returns true while the heartbeat of this host may have expired. */
  readonly isCutOff: () => boolean;
  /** Returns true while the stream of Docker's events is connected. */
  hearsEvents(): boolean;
  /** Returns the state of the registrator, or null until it runs. */
  registry(): RegistryMessage | null;
  metrics(): Promise<Metrics>;
  close(): Promise<void>;
}

const NODE_INTERVAL_MS = 30_000;

/** Starts to follow Docker's events, and to report about this host. */
export function startReporter(ctx: Ctx, deps: ReporterDeps): Reporter {
  const { config, identity, state, paths } = deps;
  const stream = new EventStream({ socketPath: paths.view(config.dockerSocket), log: ctx.log });
  const { maxCount, maxAgeMs, includeRoutine } = config.events;
  const journal = new Journal({
    state,
    stream,
    node: identity.node,
    log: ctx.log,
    limits: { maxRecords: maxCount, maxAgeMs, includeRoutine },
  });
  const node = keepNodeRecord(ctx, deps);
  const inventory = new InventoryReporter({ ...deps, stream, node: identity.node, log: ctx.log });
  const metrics = createMetrics(() => {
    const found = registrator.stats();
    const source = {
      stream: stream.stats(),
      journal: journal.stats(),
      healthy: deps.isHealthy(),
      volumes: deps.use.all(),
      pools: deps.use.pools(),
    };
    return found ? { ...source, registrator: found } : source;
  });
  stream.subscribe((item) => {
    metrics.event(item, Date.now());
    deps.upkeep.hear(item);
    deps.waiting.hear(item);
    if (item.kind === 'event' && isEtcdRemoved(item.event)) deps.etcdCheck.request();
  });
  const registrator = startPluginRegistrator(ctx, { ...deps, stream, evaluated: metrics.evaluated });
  return {
    stats: (): ObservedMessage => ({
      stream: stream.stats(),
      journal: journal.stats(),
      registrator: registrator.stats(),
    }),
    reportVolumes: followVolumes(deps, node),
    isCutOff: () => node.isLost,
    hearsEvents: () => stream.stats().connected,
    registry: () => registrator.stats(),
    metrics: async () => ({ contentType: metrics.contentType, text: await metrics.text() }),
    async close(): Promise<void> {
      stream.close();
      await Promise.all([journal.close(), node.close(), inventory.close(), registrator.close()]);
    },
  };
}

/** Returns a function that writes this host's record if its reports about volumes have changed. */
function followVolumes(deps: ReporterDeps, node: Heartbeat): () => void {
  const reportVolumes = whenChanged(
    () => [deps.problems(), deps.spaces.forRecord(), deps.waiting.problems()],
    () => void node.refresh(),
  );
  // This host copies what others report about its volumes, before they can leave the cluster.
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
  const { config, engine, identity, cache, paths } = deps;
  const heartbeat = new Heartbeat({
    ...deps,
    node: identity.node,
    address: config.targetAddress,
    log: ctx.log,
    intervalMs: NODE_INTERVAL_MS,
    containerProblems: () => deps.waiting.problems(),
    isLeaving: () => deps.shared.cluster?.isLeaving === true,
    describe: async () => {
      const info = await engine.info(ctx);
      return {
        id: identity.node,
        hostname: info.hostname,
        address: config.targetAddress,
        engineVersion: info.version,
        pluginVersion: deps.version,
        pools: await readPools(paths),
        // Labels from `docker openebs node label` override the setting NODE_LABELS, which overrides labels of the engine.
        labels: { ...info.labels, ...config.nodeLabels, ...settingsOf(cache, identity.node).labels },
        facts: info.facts,
        link: deps.linkRecord,
      };
    },
  });
  // Finds out at once if another host with this node ID has written it.
  deps.liveness.onHeartbeat((node) => {
    if (node === identity.node) void heartbeat.refresh();
  });
  const settings = keys.nodeSettings(identity.node);
  cache.onChange((changed) => {
    // The settings are only deleted when the node is removed from the cluster: then its record must not be written again.
    if (changed.includes(settings) && cache.get(settings) !== null) void heartbeat.refresh();
  });
  return heartbeat;
}

/**
 * Writes the ID of the cluster if there is none.
 * @throws `conflict` if a newer version wrote it, or for another cluster
 */
export async function recordCluster(ctx: Ctx, state: State, { cluster }: NodeIdentity): Promise<void> {
  const [existing] = (await state.range(ctx, keys.cluster)).entries;
  if (existing) {
    records.cluster.decode(existing.key, existing.value);
    return;
  }
  const value = records.cluster.encode({ schema: 1, id: cluster, createdAt: new Date().toISOString() });
  await state.transact(ctx, {
    if: [{ key: keys.cluster, absent: true }],
    then: [{ put: keys.cluster, value }],
  });
}

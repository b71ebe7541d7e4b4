/**
 * Connects the tasks that run beside Docker's calls: this host's part of the cluster, and its repairs and
 * reports.
 */
import { createClusterView } from '../../admin/cluster-view.js';
import { type ClusterProbeDeps, createClusterProbe } from './cluster-probe.js';
import { type Clustering, startClustering } from './clustering.js';
import { findLostAddress } from './lost-address.js';
import { type StartedMaintenance, startMaintenance } from './maintenance.js';
import { startSyslog } from './syslog.js';
import type { Ctx } from '../../context.js';
import { createMountCheck } from '../../dataplane/mounts/mount-check.js';
import type { Volumes } from '../../volumes/build.js';
import type { ClusterState } from '../cluster-state.js';
import type { Host, PluginProcess } from '../host.js';
import type { Suspensions } from '../../operations/suspension/suspensions.js';
import type { Services } from '../services.js';
import type { Core } from '../../services/core.js';

/** What the start has opened and built before the background tasks. */
export interface BackgroundParts {
  readonly plugin: PluginProcess;
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly volumes: Volumes;
  readonly core: Core;
  readonly services: Services;
  readonly suspensions: Suspensions;
  readonly takeOverFromLostHosts: (ctx: Ctx) => Promise<string[]>;
}

export interface Background {
  readonly clustering: Clustering;
  readonly maintenance: StartedMaintenance;
}

/** Starts the background tasks, which run until the signal aborts. */
export function startBackground(ctx: Ctx, parts: BackgroundParts): Background {
  const { plugin, host, cluster, volumes } = parts;
  const clustering = startClustering(ctx, {
    service: plugin.service,
    restart: plugin.restart,
    config: host.config,
    engine: host.engine,
    identity: host.identity,
    paths: host.paths,
    roles: host.roles,
    shared: host.shared,
    state: cluster.state,
    extensions: cluster.extensions,
    cache: cluster.cache,
    records: cluster.records,
    inventory: cluster.inventory,
    link: cluster.link,
    liveness: cluster.liveness,
    scheduling: volumes.scheduling,
    pools: volumes.deps.pools,
  });
  return { clustering, maintenance: maintainHost(ctx, parts, clustering) };
}

function maintainHost(ctx: Ctx, parts: BackgroundParts, clustering: Clustering): StartedMaintenance {
  const { plugin, host, cluster, volumes } = parts;
  const { config, engine, paths } = host;
  const { restart } = plugin;
  return startMaintenance(ctx, {
    config,
    engine,
    paths,
    hostChecks: plugin.hostChecks,
    identity: host.identity,
    image: host.image,
    version: host.version,
    roles: host.roles,
    repairs: host.repairs,
    shared: {
      state: cluster.state,
      location: host.shared.location,
      ensureAvailable: host.shared.ensureAvailable,
      cluster: host.shared.cluster,
    },
    cache: cluster.cache,
    liveness: cluster.liveness,
    linkRecord: cluster.linkRecord,
    boot: cluster.boot,
    isAlone: cluster.isAlone,
    duplicate: cluster.duplicate,
    upkeep: volumes.upkeep,
    waiting: volumes.waiting,
    autogrow: volumes.autogrow,
    use: volumes.deps.use,
    spaces: volumes.spaces,
    pools: volumes.poolService,
    ceph: volumes.ceph,
    trash: volumes.deps.trash,
    takeOverFromLostHosts: parts.takeOverFromLostHosts,
    hasSharedPools: () => cluster.records.cephPools.all().length > 0,
    probeCluster: createClusterProbe(ctx, probeDepsOf(parts, clustering)),
    ownEvents: parts.core.events,
    hidden: volumes.deps.hidden,
    scheduler: volumes.deps.scheduler,
    findOrphanedItems: volumes.findOrphanedItems,
    problems: () => ({ ...volumes.service.problems(), ...hostProblem(parts) }),
    lostVolumes: () => volumes.service.lostVolumes(),
    clustering,
    disks: parts.core.disks,
    services: parts.services,
    suspensions: parts.suspensions,
    syslog: startSyslog(ctx, { config, engine, paths }),
    seenMounts: createMountCheck({ engine, paths, fileSystems: volumes.deps.fileSystems, restart }),
  });
}

function probeDepsOf({ host, cluster, volumes }: BackgroundParts, clustering: Clustering): ClusterProbeDeps {
  return {
    view: createClusterView({
      node: host.identity.node,
      state: cluster.state,
      cache: cluster.cache,
      liveness: cluster.liveness,
      etcd: host.shared.location,
      formation: clustering.view,
    }),
    cephPools: volumes.cephPools,
    volumes: volumes.service,
    nameOf: (node) => cluster.records.nodeName(node),
  };
}

/**
 * Returns the problems that concern no single volume. Their key is the empty volume name, which means this
 * host.
 */
function hostProblem({ host, cluster, volumes }: BackgroundParts): Readonly<Record<string, string>> {
  const { config, identity, shared } = host;
  const { cache, duplicate } = cluster;
  const lostAddress = findLostAddress({ config, identity, shared, cache, duplicate });
  const problems = [lostAddress, volumes.deps.hidden.summary()].filter((one) => one !== null);
  return problems.length === 0 ? {} : { '': problems.join('. Also, ') };
}

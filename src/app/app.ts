/**
 * The composition root: puts the parts together, in the order of the start. The files in app/ do that for one
 * part each.
 *
 * 1. The driver's socket already listens (main.ts), because the engine disables a plugin that listens too
 *    late.
 * 2. The plugin reads the disk: mount counts, identity, certificates, the cache of records. From then on,
 *    volumes that were attached before can be mounted again without the network.
 * 3. Everything that needs Docker or etcd starts in the background and is retried until it works.
 */
import type { TrashRequests } from '../admin/routes/trash.js';
import type { AdminServer } from '../admin/server.js';
import { openAdminSocket } from './admin-socket.js';
import { type Background, startBackground } from './background/background.js';
import { type ClusterState, openClusterState } from './cluster-state.js';
import { explain, type Host, openHost, type PluginProcess } from './host.js';
import { buildCore } from './core.js';
import { startOperations } from './operations.js';
import { startServices } from './services.js';
import type { Maintenance } from './background/maintenance.js';
import { returnMemory } from '../lib/return-memory.js';
import { createNodeRequests } from '../cluster/requests/nodes.js';
import { applyRecovery } from '../cluster/transition.js';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import { createHostPaths, type HostPaths, type AwaitMounts } from '../dataplane/host-paths.js';
import { pruneMounts } from '../dataplane/mounts/foreign-mounts.js';
import { HostView } from '../dataplane/mounts/host-view.js';
import { PoolMounts } from '../dataplane/pools/file/disks/pool-mounts.js';
import type { AppError } from '../errors.js';
import { retryUntilDone } from '../lib/retry.js';
import type { Log } from '../log.js';
import { HostChecks } from './startup/host-checks.js';
import { applyRename } from './startup/node-identity.js';
import { withAdvertisedAddress } from './startup/shared-state.js';
import { buildVolumes, type Volumes } from '../volumes/build.js';
import type { StartingService } from '../volumes/requests/starting-service.js';
import type { TrashService } from '../volumes/trash/trash-service.js';
import { VolumeExtensions } from '../volumes/extensions.js';

/** Where the plugin's process runs. */
export interface AppEnvironment extends Pick<PluginProcess, 'appDirectory' | 'restart' | 'services'> {
  readonly log: Log;
  /** Directory where this process sees the files of the host. */
  readonly hostRoot: string;
  /** Directory where volumes are mounted: the plugin's propagatedMount. */
  readonly mountRoot: string;
}

export interface App {
  close(): Promise<void>;
}

/** What the start has opened, before it builds the volumes. */
interface Opened {
  readonly plugin: PluginProcess;
  readonly host: Host;
  readonly cluster: ClusterState;
}

/** What has to be closed at the end. */
interface Running {
  readonly maintenance: Maintenance;
  readonly admin: AdminServer;
}

/**
 * Starts the application in the background and retries until it works. Until then, `service` answers the
 * calls.
 */
export function startApp(config: Config, service: StartingService, environment: AppEnvironment): App {
  const { appDirectory, hostRoot, log, mountRoot, restart, services } = environment;
  const stopping = new AbortController();
  const ctx: Ctx = { log, signal: stopping.signal, requestId: 'start' };
  let running: Running | null = null;
  void returnMemory(ctx);
  const followed: HostPaths = createHostPaths(hostRoot, mountRoot, (directory) => hostView.update(directory));
  const hostView: HostView = new HostView(ctx, { paths: followed, restart });
  const poolMounts = new PoolMounts(ctx, { paths: followed, hostView });
  const awaitMounts: AwaitMounts = async (directory) => {
    await hostView.update(directory);
    await poolMounts.require(directory);
  };
  const paths = createHostPaths(
    hostRoot,
    mountRoot,
    awaitMounts,
    services.flatMap(({ files = [] }) => files),
  );
  const hostChecks = new HostChecks(paths);
  service.checksHost((caller) => hostChecks.require(caller));
  const plugin = {
    config,
    paths,
    hostView,
    poolMounts,
    hostChecks,
    appDirectory,
    service,
    services,
    restart,
  };
  void retryUntilDone(ctx, 'start', async () => {
    running = await start(ctx, plugin);
    dropForeignMounts(ctx, paths);
  }).catch(() => undefined);
  return {
    async close() {
      stopping.abort();
      await running?.admin.close();
      await running?.maintenance.close();
    },
  };
}

async function start(ctx: Ctx, plugin: PluginProcess): Promise<Running> {
  const configured = await openHost(ctx, plugin);
  const { config, engine, identity, paths, roles, shared } = configured;
  try {
    await applyRecovery(ctx, paths, engine, shared.cluster).catch(
      explain(plugin.service, 'the recovery of etcd'),
    );
    const host: Host = { ...configured, config: withAdvertisedAddress(config, shared.cluster) };
    const cluster = await openClusterState(
      ctx,
      host,
      plugin.services.flatMap((service) => service.cluster ?? []),
    );
    try {
      const refusal = await applyRename(paths, identity, cluster.records, roles);
      const opened: Opened = { plugin, host, cluster };
      return refusal ? await startRenamed(ctx, opened, refusal) : await startServing(ctx, opened);
    } catch (reason) {
      cluster.liveness.close();
      await cluster.cache.close();
      throw reason;
    }
  } catch (reason) {
    // The next attempt opens a new connection.
    await shared.state.close();
    throw reason;
  }
}

async function startServing(ctx: Ctx, opened: Opened): Promise<Running> {
  const { plugin, host, cluster } = opened;
  const { service } = plugin;
  const { node } = host.identity;
  let background: Background | null = null;
  const volumes = await buildHostVolumes(ctx, opened, () => background);
  volumes.deps.balloons.start(ctx);
  const trashRequests = createTrashRequests(ctx, volumes.trashService, service);
  const parts = { host, cluster, volumes, trashRequests, driver: service };
  const core = buildCore(parts);
  volumes.deps.trash.earlyDeletions.start(ctx, {
    events: core.events,
    notify: (caller, text) => core.notifications.send(caller, { outcome: 'warning', text }),
  });
  const services = startServices(ctx, core, plugin.services);
  const { takeOverFromLostHosts, resize, suspensions } = startOperations(ctx, parts, core, services.kinds);
  background = startBackground(ctx, {
    plugin,
    host,
    cluster,
    volumes,
    core,
    services,
    suspensions,
    takeOverFromLostHosts,
  });
  const { clustering, maintenance } = background;
  service.ready({
    service: volumes.service,
    isImporting: volumes.deps.isImportingImage,
    // In a cluster, the other members may answer before this host's etcd has started.
    etcdStart: cluster.isAlone && host.shared.location.own ? maintenance.etcdStart : undefined,
  });
  ctx.log.info({ node, cluster: host.identity.cluster }, 'started');
  const nodeRequests = createNodeRequests(ctx, {
    node,
    state: cluster.state,
    operations: cluster.operations,
    extensions: cluster.extensions,
  });
  const serving = { clustering, nodeRequests, trashRequests, resize, core, services };
  return { maintenance, admin: openAdminSocket(ctx, { host, cluster, volumes, maintenance }, serving) };
}

/** If NODE_ID was changed while volumes depend on the old one, the plugin only lists volumes. */
async function startRenamed(ctx: Ctx, opened: Opened, refusal: AppError): Promise<Running> {
  const { plugin, host, cluster } = opened;
  const volumes = await buildHostVolumes(ctx, opened, () => null);
  ctx.log.error({ err: refusal }, 'NODE_ID was changed, but volumes on this host depend on its former value');
  plugin.service.ready({ service: volumes.service, refusal });
  const { node, cluster: clusterId } = host.identity;
  const maintenance: Maintenance = {
    health: () => ({ node, cluster: clusterId, healthy: false, problems: { node: refusal.message } }),
    registry: () => null,
    publishNode: () => Promise.resolve(),
    metrics: () => Promise.resolve({ contentType: 'text/plain', text: 'openebs_healthy 0\n' }),
    async close() {
      cluster.liveness.close();
      await cluster.cache.close();
      await cluster.state.close();
    },
  };
  return { maintenance, admin: openAdminSocket(ctx, { host, cluster, volumes, maintenance }, { refusal }) };
}

/** The background tasks need the volumes, so they start later. Until then, `background` returns null. */
function buildHostVolumes(
  ctx: Ctx,
  { plugin, host, cluster }: Opened,
  background: () => Background | null,
): Promise<Volumes> {
  return buildVolumes(ctx, {
    node: host.identity.node,
    cluster: host.identity.cluster,
    config: host.config,
    paths: host.paths,
    engine: host.engine,
    poolMounts: plugin.poolMounts,
    roles: host.roles,
    jobs: host.jobs,
    repairs: host.repairs,
    image: host.image,
    cache: cluster.cache,
    records: cluster.records,
    liveness: cluster.liveness,
    inventory: cluster.inventory,
    link: cluster.link,
    hostMounts: plugin.hostView,
    duplicate: cluster.duplicate,
    isBeingTakenDown: () => background()?.clustering.isBeingTakenDown() ?? false,
    extensions: new VolumeExtensions(plugin.services.flatMap((service) => service.volumes ?? [])),
    isCutOff: () => background()?.maintenance.isCutOff() ?? false,
  });
}

/** A join or leave of this host waits for a restore and a removal, as for those of Docker. */
function createTrashRequests(ctx: Ctx, trash: TrashService, service: StartingService): TrashRequests {
  return {
    list: () => trash.list(),
    earlyDeletions: () => trash.earlyDeletions(),
    restore: (name, newName) => service.unlessPaused(name, () => trash.restore(ctx, name, newName)),
    remove: (name, now) => service.unlessPaused(name, () => trash.remove(ctx, name, { now })),
  };
}

/** Unmounts the plugin's copies of other programs' mounts in the background. */
function dropForeignMounts(ctx: Ctx, paths: HostPaths): void {
  pruneMounts(ctx, paths.view('/var/lib'), paths.view(paths.state)).catch((err: unknown) => {
    ctx.log.warn(
      { err },
      "the plugin cannot unmount its copies of other programs' mounts below /var/lib: devices of unmounted volumes can stay in use, and other hosts then cannot mount these volumes",
    );
  });
}

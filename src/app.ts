/**
 * The composition root: puts the parts together, in the order of the start.
 *
 * 1. The driver's socket already listens (main.ts), because the engine disables a plugin that listens too late.
 * 2. The plugin reads the disk: mount counts, identity, certificates, the cache of records. From then on, volumes that were
 *    attached before can be mounted again without the network.
 * 3. Everything that needs Docker or etcd starts in the background and is retried until it works.
 */
import path from 'node:path';
import { type ClusterViewDeps, createClusterView } from './admin/cluster-view.js';
import type { VolumesMessage } from './admin/messages.js';
import type { AdminDeps } from './admin/router.js';
import type { TrashRequests } from './admin/routes/trash.js';
import { type AdminServer, createAdminServer } from './admin/server.js';
import { createNodeRequests } from './cluster/requests/nodes.js';
import { applyRecovery, applyTransition } from './cluster/transition.js';
import type { Config } from './config/config.js';
import type { Ctx } from './context.js';
import { makeDirectories } from './dataplane/directories.js';
import { createHostPaths, type HostPaths } from './dataplane/host-paths.js';
import { createMountCheck, pruneMounts } from './dataplane/mounts/host-mounts.js';
import { HostView } from './dataplane/mounts/host-view.js';
import { createRoleContainers } from './dataplane/roles/role-container.js';
import { usedBytes } from './dataplane/store/file/usage.js';
import { createEngine, disablePlugin } from './docker/engine.js';
import { readPackedImage } from './docker/own-image.js';
import type { ResizeRequests } from './admin/routes/resize.js';
import { AppError } from './errors.js';
import { createInventory } from './inventory/inventory.js';
import { retryUntilDone } from './lib/retry.js';
import type { Log } from './log.js';
import { Operations } from './operations/operations.js';
import { beginResize, type ResizeDeps, resizeKind } from './operations/resize.js';
import { startRunner } from './operations/runner.js';
import { readJournal } from './registrator/journal-records.js';
import { type Clustering, startClustering } from './background/clustering.js';
import {
  findDuplicateAtStart,
  readAddresses,
  readBoot,
  rejectWritesOfClone,
} from './background/duplicate-node.js';
import { returnMemory } from './background/memory.js';
import { startSyslog } from './background/syslog.js';
import { type Maintenance, startMaintenance } from './background/maintenance.js';
import { rejectLostState } from './startup/lost-state.js';
import {
  applyRename,
  loadNodeIdentity,
  readPluginId,
  readPluginVersion,
  saveCluster,
} from './startup/node-identity.js';
import { openLink } from './startup/open-link.js';
import { connectState, openRecords, withAdvertisedAddress } from './startup/shared-state.js';
import { keys } from './state/keys.js';
import { buildVolumes } from './volumes/build.js';
import type { VolumeWork } from './volumes/converge/volume-work.js';
import { Liveness } from './volumes/records/liveness.js';
import { VolumeRecords } from './volumes/records/volume-records.js';
import { forgetVolume } from './volumes/service/forgetting.js';
import type { StartingService } from './volumes/service/starting-service.js';
import { findLostAddress } from './background/lost-address.js';
import type { VolumeService, VolumeView } from './volumes/service/volume-service.js';
import type { TrashService } from './volumes/trash/trash-service.js';
import { createRepairLog } from './volumes/upkeep/repair-log.js';

export interface AppEnvironment {
  readonly log: Log;
  /** Directory where this process sees the files of the host. */
  readonly hostRoot: string;
  /** Directory where volumes are mounted: the plugin's propagatedMount. */
  readonly mountRoot: string;
  /** Contains image.json, image.tar.gz and package.json. */
  readonly appDirectory: string;
  /** Shuts this process down; the engine then starts a new one. */
  readonly restart: (why: string) => void;
}

/** Starts the application in the background and retries until it works. Until then, `service` answers the calls. */
export function startApp(config: Config, service: StartingService, environment: AppEnvironment) {
  const stopping = new AbortController();
  const ctx: Ctx = { log: environment.log, signal: stopping.signal, requestId: 'start' };
  let running: { maintenance: Maintenance; admin: AdminServer } | null = null;
  void returnMemory(ctx);
  const { hostRoot, mountRoot, restart } = environment;
  const paths: HostPaths = createHostPaths(hostRoot, mountRoot, (directory) => hostView.update(directory));
  const hostView: HostView = new HostView(ctx, { paths, restart });
  void retryUntilDone(ctx, 'start', async () => {
    running = await start(ctx, config, { ...environment, paths, hostView }, service);
  }).catch(() => undefined);
  return {
    async close() {
      stopping.abort();
      await running?.admin.close();
      await running?.maintenance.close();
    },
  };
}

/** What stays the same for all attempts to start. */
interface StartEnvironment extends AppEnvironment {
  readonly paths: HostPaths;
  readonly hostView: HostView;
}

async function start(ctx: Ctx, config: Config, environment: StartEnvironment, service: StartingService) {
  const parts = await connect(ctx, config, environment, service);
  const { engine, paths, shared } = parts;
  try {
    await applyRecovery(ctx, paths, engine, shared.cluster).catch(explain(service, 'the recovery of etcd'));
    const actual = withAdvertisedAddress(config, shared.cluster);
    const known = await openState(ctx, { ...parts, config: actual });
    try {
      const refusal = await applyRename(paths, known.identity, known.records, known.roles);
      return refusal ? await startRenamed(ctx, known, refusal) : await startServing(ctx, known, environment);
    } catch (reason) {
      known.liveness.close();
      await known.cache.close();
      throw reason;
    }
  } catch (reason) {
    // The next attempt opens a new connection.
    await shared.state.close();
    throw reason;
  }
}

/** Adds to the answers of `service` what the start waits for. */
const explain = (service: StartingService, what: string) => (reason: unknown) => {
  service.waitsFor(`${what}: ${AppError.from(reason).message}`);
  throw reason;
};

async function connect(ctx: Ctx, config: Config, environment: StartEnvironment, service: StartingService) {
  const { paths, hostView } = environment;
  await hostView.start().catch(explain(service, 'its state directory'));
  await makeDirectories(ctx, paths).catch(explain(service, 'its directories, which it cannot create'));
  const packed = await readPackedImage(environment.appDirectory);
  const engine = createEngine(paths.view(config.dockerSocket), packed);
  service.waitsFor(`the Docker engine at ${config.dockerSocket} to answer`);
  await rejectLostState(ctx, paths, engine).catch(explain(service, 'its state directory'));
  const repairs = createRepairLog(ctx.log);
  const roles = createRoleContainers(engine, paths, ({ name, labels }, what) => {
    repairs.note(name, labels['openebs.volume'] ?? '', what);
  });
  const transition = applyTransition(ctx, {
    paths,
    roles,
    keepCluster: (cluster) => saveCluster(paths, cluster),
    disable: async (caller) => disablePlugin(caller, paths.view(config.dockerSocket), await readPluginId()),
  });
  await transition.catch(explain(service, 'the change to another cluster'));
  const identity = await loadNodeIdentity(paths, config.nodeId, async () => (await engine.info(ctx)).id);
  const version = await readPluginVersion(environment.appDirectory);
  const dataPlane = { roles, paths, cluster: identity.cluster, version, image: packed.reference };
  service.waitsFor('its certificates and settings');
  const shared = await connectState(ctx, config, dataPlane);
  return { ...dataPlane, config, engine, identity, shared, repairs, node: identity.node, service };
}

async function openState(ctx: Ctx, parts: Awaited<ReturnType<typeof connect>>) {
  const { identity, paths, shared } = parts;
  const { state, cache } = await openRecords(ctx, parts);
  const boot = await readBoot(paths);
  const self = { id: identity.node, boot, addresses: readAddresses() };
  // No other host can use shared state. Without an advertised address, the plugin's etcd listens only on loopback. `cluster init`
  // and `join` restart the plugin.
  const isAlone = shared.location.none === true || shared.cluster?.membership().advertise === null;
  const duplicate = isAlone ? { host: null, isChecked: true } : await findDuplicateAtStart(ctx, state, self);
  const ownState = rejectWritesOfClone(state, duplicate, self);
  const records = new VolumeRecords(ownState, cache);
  const operations = new Operations({ state: ownState, records });
  const liveness = new Liveness(state);
  const inventory = createInventory(state);
  const { link, linkRecord } = await openLink(ctx, {
    node: identity.node,
    config: parts.config,
    cache,
    cluster: shared.cluster,
  });
  return {
    ...parts,
    state,
    cache,
    link,
    linkRecord,
    liveness,
    records,
    operations,
    inventory,
    boot,
    isAlone,
    duplicate,
  };
}

type KnownParts = Awaited<ReturnType<typeof openState>>;

/** If NODE_ID was changed while volumes depend on the old one, the plugin only lists volumes. */
async function startRenamed(ctx: Ctx, parts: KnownParts, refusal: AppError) {
  const { identity, liveness, cache, service, state } = parts;
  const { service: volumes } = await buildVolumes(ctx, parts);
  ctx.log.error({ err: refusal }, 'NODE_ID was changed, but volumes on this host depend on its former value');
  service.ready(volumes, refusal);
  const { node, cluster } = identity;
  const maintenance: Maintenance = {
    health: () => ({ node, cluster, healthy: false, problems: { node: refusal.message } }),
    registry: () => null,
    metrics: () => Promise.resolve({ contentType: 'text/plain', text: 'openebs_healthy 0\n' }),
    async close() {
      liveness.close();
      await cache.close();
      await state.close();
    },
  };
  return {
    maintenance,
    admin: openAdminSocket(ctx, { ...parts, maintenance, volumes, formation: null, refusal }),
  };
}

/** The empty name stands for this host. */
function hostProblem(parts: KnownParts, hidden: string | null): Readonly<Record<string, string>> {
  const problems = [findLostAddress(parts), hidden].filter((one) => one !== null);
  return problems.length === 0 ? {} : { '': problems.join('. Also, ') };
}

async function startServing(ctx: Ctx, parts: KnownParts, { restart }: AppEnvironment) {
  const { identity, service, shared, state } = parts;
  const started: { clustering?: Clustering; isCutOff?: () => boolean } = {};
  const isBeingTakenDown = () => started.clustering?.isBeingTakenDown() ?? false;
  const isCutOff = () => started.isCutOff?.() ?? false;
  const built = await buildVolumes(ctx, { ...parts, isBeingTakenDown, isCutOff });
  const { service: volumes, fileSystems, scheduling } = built;
  built.balloons.start(ctx);
  service.waitsForImage(() => parts.engine.imageState() === 'importing');
  service.ready(volumes);
  const resizes = startOperations(ctx, parts, built);
  const clustering = (started.clustering = startClustering(ctx, { ...parts, scheduling, restart }));
  const maintenance = startMaintenance(ctx, {
    ...parts,
    ...built,
    clustering,
    syslog: startSyslog(ctx, parts),
    shared: { ...shared, state },
    seenMounts: createMountCheck({ ...parts, fileSystems, restart }),
    problems: () => ({ ...volumes.problems(), ...hostProblem(parts, built.hidden.summary()) }),
    lostVolumes: () => volumes.lostVolumes(),
  });
  started.isCutOff = maintenance.isCutOff;
  // In a cluster, other members may answer.
  if (parts.isAlone && shared.location.own) service.waitsForEtcd(maintenance.etcdStart);
  ctx.log.info({ node: identity.node, cluster: identity.cluster }, 'started');
  const { requests, neighbours, view: formation } = clustering;
  const nodeRequests = createNodeRequests(ctx, { node: identity.node, state });
  const trashRequests = createTrashRequests(ctx, built.trashService, service);
  const known = { ...parts, maintenance, volumes, formation, resizes };
  return {
    maintenance,
    admin: openAdminSocket(ctx, {
      ...known,
      requests,
      neighbours,
      nodeRequests,
      trashRequests,
      placement: scheduling,
    }),
  };
}

/** What operations need of this host's volumes. */
interface OperatedVolumes extends Pick<ResizeDeps, 'store' | 'upkeep'> {
  readonly work: Pick<VolumeWork, 'convergeInTurn'>;
}

/** Starts the runner with all kinds of operations, and returns the requests that begin them. */
function startOperations(
  ctx: Ctx,
  parts: KnownParts,
  { store, upkeep, work }: OperatedVolumes,
): ResizeRequests {
  const { liveness, node, operations, records, state } = parts;
  const resizing = { liveness, node, operations, records, store, upkeep };
  startRunner(ctx, {
    node,
    state,
    records,
    operations,
    kinds: [resizeKind(resizing)],
    converge: (caller, name) => work.convergeInTurn(caller, name),
  });
  return {
    begin: ({ volume, size }) => beginResize(ctx, resizing, volume, size),
    get: (id) => operations.get(ctx, id),
  };
}

/** A restore is like a create: a host that joins or leaves a cluster waits for it. */
function createTrashRequests(ctx: Ctx, trash: TrashService, service: StartingService): TrashRequests {
  return {
    list: () => trash.list(),
    restore: (name, newName) => service.unlessPaused(name, () => trash.restore(ctx, name, newName)),
    remove: (name, now) => trash.remove(ctx, name, { now }),
  };
}

interface AdminParts
  extends
    KnownParts,
    Pick<
      AdminDeps,
      'requests' | 'neighbours' | 'nodeRequests' | 'trashRequests' | 'placement' | 'resizes' | 'refusal'
    > {
  readonly maintenance: Maintenance;
  readonly volumes: VolumeService;
  readonly formation: ClusterViewDeps['formation'];
}

/** Never delays the start: volumes work without the admin socket. */
function openAdminSocket(ctx: Ctx, parts: AdminParts): AdminServer {
  const { maintenance, volumes, version, paths, shared } = parts;
  const view = createClusterView({ ...parts, ...parts.identity, etcd: shared.location });
  const admin = createAdminServer({
    ...parts,
    health: () => ({ version, ...maintenance.health() }),
    cluster: () => view.cluster(ctx),
    nodes: () => view.nodes(ctx),
    records: async (prefix) => (await shared.state.range(ctx, prefix === '' ? keys.root : prefix)).entries,
    volumes: () => listVolumes(volumes.list(), paths),
    forget: (volume) => forgetVolume(ctx, parts.records, volume),
    events: (query) => readJournal(ctx, shared.state, query),
    registry: () => maintenance.registry(),
    metrics: () => maintenance.metrics(),
    operationRoutes: { ctx, operations: parts.operations, nameOf: (node) => parts.records.nodeName(node) },
    log: ctx.log,
  });
  admin.serve(ctx, paths.view(path.join(paths.run, 'admin.sock')));
  void pruneMounts(ctx, paths.view('/var/lib'), paths.view(paths.state)).catch((err: unknown) => {
    ctx.log.warn(
      { err },
      "the plugin cannot unmount its copies of other programs' mounts below /var/lib: devices of unmounted volumes can stay in use, and other hosts then cannot mount these volumes",
    );
  });
  return admin;
}

async function listVolumes(volumes: readonly VolumeView[], paths: HostPaths): Promise<VolumesMessage> {
  const found = volumes.map(async (volume) => {
    const { id, pool } = volume.status;
    const used =
      id === undefined || pool === undefined ? undefined : await usedBytes(paths, { pool, volumeId: id });
    return { ...volume, usedBytes: used ?? null };
  });
  return { volumes: await Promise.all(found) };
}

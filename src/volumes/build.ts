/** Builds the services that manage this host's volumes. */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import { type Access, createCombinedAccess, isDeviceInUse } from '../dataplane/access/access.js';
import { readActivities } from '../dataplane/access/activity.js';
import { Ownership } from '../dataplane/pools/ceph/client/ownership.js';
import { createDirectAccess } from '../dataplane/access/direct-access.js';
import { createIscsiAccess } from '../dataplane/access/iscsi-access.js';
import { createRbdAccess, sendMonitors } from '../dataplane/access/rbd-access.js';
import { type CephClient, createCeph } from '../dataplane/pools/ceph/client/client.js';
import { followUserRemap } from '../dataplane/file-systems/data-directory.js';
import { createFileSystems } from '../dataplane/file-systems/file-systems.js';
import { createFreezer, type Freezer } from '../dataplane/file-systems/freezer.js';
import { createGrower } from '../dataplane/file-systems/grower.js';
import type { Jobs } from '../dataplane/jobs/jobs.js';
import { followHostMounts } from '../dataplane/mounts/host-mounts.js';
import type { HostMounts } from '../dataplane/mounts/host-view.js';
import { createMounter, type Mounter } from '../dataplane/mounts/mounter.js';
import { HostPathMounter } from '../dataplane/mounts/path-mounter.js';
import { ManagedPools } from '../dataplane/pools/file/disks/managed-pools.js';
import type { PoolMounts } from '../dataplane/pools/file/disks/pool-mounts.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import { createSensors } from '../dataplane/sensors.js';
import { createPools, type SharedPoolKind } from '../dataplane/pools/pools.js';
import { createFileGuard } from '../dataplane/pools/file/file-guard.js';
import { createFilePools } from '../dataplane/pools/file/file-pool.js';
import { HiddenFiles } from '../dataplane/pools/file/hidden-files.js';
import type { PoolPaths } from '../dataplane/pools/file/pool-probe.js';
import { readPools } from '../dataplane/pools/file/pool-directory.js';
import { createCephPools } from '../dataplane/pools/ceph/ceph-pool.js';
import { addSharedAccess } from '../dataplane/access/shared-access.js';
import { createTargets } from '../dataplane/vsm/container-targets.js';
import { findServedFile } from '../dataplane/vsm/observation.js';
import type { Engine } from '../docker/engine.js';
import { identifyEngineRun } from '../docker/engine-run.js';
import type { Link } from '../cluster/link/link.js';
import { serveReplicas } from './storing/replica-transfers.js';
import { createScheduler } from '../cluster/scheduler/external.js';
import type { RecordCache } from '../cluster/state/record-cache.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import { Adoption } from './adoption/adoption.js';
import { Describer } from './adoption/describer.js';
import { Converger } from './converge/converge.js';
import { LateReleases } from './using/late-releases.js';
import { loadMountCounts } from './using/mount-counts.js';
import { serveMountCounts } from './using/remote-release.js';
import { VolumeWork } from './converge/volume-work.js';
import type { VolumeDeps } from './deps.js';
import { PATH_LIST_FILE, PathList, readPathList } from './paths/list.js';
import { PathMounts } from './paths/path-mounts.js';
import { CephIncarnations } from './pools/ceph-incarnations.js';
import { followMonitors } from './pools/ceph-monitors.js';
import { CephPools } from './pools/ceph-pools.js';
import { type ImageImport, importImage } from './pools/image-import.js';
import { HostInstantPool, type InstantPool } from './pools/instant-pool.js';
import { PoolGrowth } from './pools/pool-growth.js';
import { PoolService } from './pools/pool-service.js';
import { createScheduling, type Scheduling } from './scheduling.js';
import type { Liveness } from './records/liveness.js';
import { isStoredOn, replicaOf } from './records/volume.js';
import { LocalVolumeService } from './requests/local-service.js';
import type { ConnectedDeps } from './connected-deps.js';
import { Autogrow } from './space/autogrow.js';
import { Balloons } from './space/balloons.js';
import { serveIo } from './space/io-query.js';
import { serveHostPools, servePoolSpace } from './space/pool-query.js';
import { SnapshotSpace } from './space/snapshot-space.js';
import { TrashService } from './trash/trash-service.js';
import { Trash } from './trash/trash.js';
import { HiddenVolumes } from './upkeep/hidden-volumes.js';
import type { RepairLog } from './upkeep/repair-log.js';
import { SpaceReports } from './space/space-reports.js';
import { findOrphanedItems, type OrphanedItem } from './upkeep/orphaned-items.js';
import { Upkeep } from './upkeep/upkeep.js';
import { VolumeUse } from './space/volume-use.js';
import { WaitingContainers } from './waiting/waiting-containers.js';
import { StoppingContainers } from './using/stopping-containers.js';
import { WritePauses } from './using/write-pauses.js';
import { releaseFromUnavailableNode } from './requests/removal.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { VolumeRecords } from './records/volume-records.js';
import type { Inventory } from '../cluster/inventory/inventory.js';
import type { VolumeExtensions } from './extensions.js';

export interface VolumesParts {
  readonly node: string;
  readonly paths: HostPaths;
  readonly records: VolumeRecords;
  readonly inventory: Inventory;
  readonly extensions: VolumeExtensions;
  readonly duplicate: { readonly host: string | null };
  readonly isBeingTakenDown: () => boolean;
  readonly isCutOff: () => boolean;
  readonly config: Config;
  readonly poolMounts: PoolMounts;
  readonly roles: RoleContainers;
  readonly jobs: Jobs;
  /** ID of the cluster. */
  readonly cluster: string;
  readonly engine: Engine;
  readonly repairs: RepairLog;
  /** Name of the image of the plugin's own containers. */
  readonly image: string;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
  readonly link: Link;
  readonly hostMounts: HostMounts;
}

/** The parts that converge volumes. They share one converger, and one lock per volume. */
export interface ConnectedVolumes {
  /** For the layers that build on volumes. */
  readonly deps: ConnectedDeps;
  readonly service: LocalVolumeService;
  readonly pathMounts: PathMounts;
  readonly trashService: TrashService;
  readonly upkeep: Upkeep;
  readonly spaces: SpaceReports;
  readonly waiting: WaitingContainers;
  readonly work: VolumeWork;
  /**
   * Frees a volume whose user has been unavailable for FAILOVER_AFTER. Does nothing with any other volume.
   */
  readonly releaseFromUnavailableHost: (ctx: Ctx, volume: VolumeRecord) => Promise<unknown>;
}

export interface Volumes extends ConnectedVolumes {
  readonly poolService: PoolService;
  readonly instantPool: InstantPool;
  readonly ceph: CephClient;
  readonly cephPools: CephPools;
  readonly importImage: (ctx: Ctx, request: ImageImport) => Promise<string[]>;
  readonly autogrow: Autogrow;
  readonly scheduling: Scheduling;
  readonly findOrphanedItems: (ctx: Ctx) => Promise<OrphanedItem[]>;
}

/** The adapters that reach the disks, devices and containers of this host. */
type DataPlane = Pick<
  VolumeDeps,
  | 'pools'
  | 'fileGuard'
  | 'hiddenFiles'
  | 'targets'
  | 'access'
  | 'sensors'
  | 'fileSystems'
  | 'grower'
  | 'hostPathOf'
  | 'pathMounter'
> & { readonly freezer: Freezer; readonly ceph: CephClient };

/** The parts that use the data plane, but do not converge volumes. */
type Helpers = Pick<
  VolumeDeps,
  | 'trash'
  | 'balloons'
  | 'snapshotSpace'
  | 'use'
  | 'hidden'
  | 'scheduler'
  | 'counts'
  | 'pathList'
  | 'pauses'
  | 'stopping'
>;

/** Builds all parts that manage volumes, from the data plane upwards. `ctx` lives as long as the process. */
export async function buildVolumes(ctx: Ctx, parts: VolumesParts): Promise<Volumes> {
  const { link, liveness, node, paths, records, roles } = parts;
  const bootId = (await readFile('/proc/sys/kernel/random/boot_id', 'utf8')).trim();
  const mounts = parts.poolMounts;
  const managed = new ManagedPools(mounts);
  const recountClaims = (pool: string): Promise<void> => plane.pools.of(pool).recountClaims();
  // The pools begin to grow before the volumes have their pauses and balloons.
  let later: Pick<VolumeDeps, 'balloons' | 'pauses'> | null = null;
  const built = Promise.withResolvers<Balloons>();
  const growth = new PoolGrowth({
    onFull(pool) {
      void built.promise.then((balloons) => {
        balloons.noteFull(pool);
      });
    },
    paths,
    mounts,
    managed,
    recountClaims,
    adjustBalloons: async (caller, pool) => later?.balloons.adjust(caller, pool),
    awaitUrgentPauses: async () => later?.pauses.awaitAllUrgent(),
  });
  const plane = buildDataPlane(ctx, parts, bootId, growth);
  growth.follow(ctx);
  void plane.freezer.thawLeftovers();
  const helpers = await buildHelpers(ctx, parts, plane, bootId);
  const deps = collectDeps(ctx, parts, plane, helpers);
  later = deps;
  built.resolve(deps.balloons);
  const { ceph, pools } = plane;
  const { use } = helpers;
  const connected = connectVolumes(deps);
  serveOtherHosts(ctx, connected.deps);
  const cephPools = new CephPools(ctx, { node, ceph, records, liveness, link, use });
  void followMonitors(ctx, {
    records,
    ceph,
    updateInitiator: (caller, id, pool) => sendMonitors(caller, paths, id, pool),
  });
  const importing = { ...connected.deps, ceph, service: connected.service };
  const poolService = new PoolService(ctx, {
    node,
    paths,
    mounts,
    managed,
    growth,
    pools,
    records,
    link,
    cephPools,
  });
  return {
    ...connected,
    poolService,
    instantPool: new HostInstantPool(ctx, {
      paths,
      pools,
      link,
      poolService,
      defaultPool: deps.defaults.pool,
    }),
    ceph,
    cephPools,
    importImage: (caller, request) => importImage(caller, importing, request),
    autogrow: new Autogrow(deps),
    scheduling: createScheduling(ctx, deps),
    findOrphanedItems: (caller) => findOrphanedItems(caller, { ...connected.deps, roles }),
  };
}

function serveOtherHosts(ctx: Ctx, deps: ConnectedDeps): void {
  const { link, paths, pools } = deps;
  serveMountCounts(ctx, link, deps);
  serveReplicas(ctx, link, pools);
  servePoolSpace(ctx, link, deps);
  serveHostPools(ctx, link, () => readPools(paths));
  serveIo(ctx, link, deps);
}

function buildDataPlane(ctx: Ctx, parts: VolumesParts, bootId: string, growth: PoolGrowth): DataPlane {
  const { cache, cluster, config, engine, image, paths, roles } = parts;
  const mounter = createMounter(ctx, paths);
  const { poolPaths, direct, hiddenFiles } = buildPools(ctx, parts, mounter, growth);
  // This is rounded up, because the engine accepts only whole seconds as a container's stop timeout.
  const drainSeconds = Math.ceil(config.drainTimeoutMs / 1000);
  const fileSystems = createFileSystems(mounter, followUserRemap(ctx, engine));
  const hostPathOf = followHostMounts(ctx, engine, path.dirname(paths.mountpoint('any')));
  const recordsAreCurrent = () => cache.current;
  const initiators = { roles, mounter, cluster, drainSeconds, isBusy: fileSystems.isBusy };
  const { ceph, cephKind } = buildCeph(ctx, parts);
  const incarnations = new CephIncarnations(ctx, { ceph, records: parts.records, liveness: parts.liveness });
  const rbdAccess = incarnations.guard(createRbdAccess({ ...initiators, ceph }));
  const ownAccess = createCombinedAccess({ direct, iscsi: createIscsiAccess(initiators) });
  return {
    pools: createPools(createFilePools({ paths: poolPaths, mounter }), [cephKind]),
    access: addSharedAccess(ownAccess, cephKind, rbdAccess),
    ceph,
    fileGuard: createFileGuard(poolPaths, mounter),
    hiddenFiles,
    targets: createTargets({
      roles,
      paths: poolPaths,
      mounter,
      cluster,
      image,
      drainSeconds,
      bootId,
      recordsAreCurrent,
    }),
    sensors: createSensors(paths, mounter),
    fileSystems,
    grower: createGrower({ engine, paths, hostPathOf, cluster }),
    hostPathOf,
    pathMounter: new HostPathMounter(mounter, paths),
    freezer: createFreezer(ctx, { paths, mounter }),
  };
}

function buildCeph(
  ctx: Ctx,
  { cluster, engine, isBeingTakenDown, jobs, node, paths, records, roles }: VolumesParts,
): { ceph: CephClient; cephKind: SharedPoolKind } {
  const pools = () => records.cephPools.pools();
  const ceph = createCeph({ roles, paths, engine, cluster, pools, isBeingTakenDown });
  const kind = createCephPools(ctx, {
    ceph,
    jobs,
    node,
    requireOwned: (caller, pool) => new Ownership(ceph, pool).require(caller, records.side()),
    isAttached: (id) => records.holder(id) !== undefined,
  });
  return { ceph, cephKind: { ...kind, has: (name) => records.cephPools.has(name) } };
}

/** These parts need each other: a pool is refused if a mount hides the file of one of its devices. */
interface LocalPools {
  readonly poolPaths: PoolPaths;
  readonly direct: Access;
  readonly hiddenFiles: HiddenFiles;
}

function buildPools(ctx: Ctx, parts: VolumesParts, mounter: Mounter, growth: PoolGrowth): LocalPools {
  const { hostMounts, node, paths, records, roles } = parts;
  const isUsed = (volume: VolumeRecord) =>
    isStoredOn(volume, node) && records.holder(volume.id) !== undefined;
  const hiddenFiles: HiddenFiles = new HiddenFiles(ctx, {
    paths,
    hostMounts,
    watchMounts: mounter.watchMounts,
    findMovedImage: (pool) => parts.poolMounts.findMovedImage(pool),
    usedReplicas: () => records.volumes().filter(isUsed).map(replicaOf),
    findOpenFile: async (id) => (await direct.observe(ctx, id)).file ?? findServedFile(ctx, roles, id),
  });
  const poolPaths: PoolPaths = {
    ...paths,
    letKeeperWrite: mounter.letKeeperWrite,
    letKeeperWork: mounter.letKeeperWork,
    rejectCovered: (pool) => hiddenFiles.rejectCovered(pool),
    makeRoom: (caller, pool, bytes) => growth.makeRoom(caller, pool, bytes),
  };
  const findHiddenPool = (id: string, file: string) => hiddenFiles.findPool(id, file);
  const direct = createDirectAccess({ paths: poolPaths, mounter, findHiddenPool });
  return { poolPaths, direct, hiddenFiles };
}

async function buildHelpers(
  ctx: Ctx,
  parts: VolumesParts,
  { access, fileSystems, freezer, pools, targets }: DataPlane,
  bootId: string,
): Promise<Helpers> {
  const { config, duplicate, engine, isBeingTakenDown, liveness, node, paths, records } = parts;
  const { trashKeepMs } = config;
  const counts = await loadMountCounts(paths.view(path.join(paths.run, 'mounts.json')), bootId, ctx.log, () =>
    identifyEngineRun(paths.view, config.dockerSocket),
  );
  const pathFile = paths.view(PATH_LIST_FILE);
  const pathList = new PathList(pathFile, await readPathList(pathFile));
  engine.pathMounts = pathList;
  const trash = new Trash({
    node,
    paths,
    records,
    pools,
    trashKeepMs,
    duplicate,
    isBeingTakenDown,
  });
  const balloons = new Balloons({ node, records, liveness, paths, pools, trash, fileSystems });
  const stopping = new StoppingContainers(engine);
  return {
    counts,
    pathList,
    stopping,
    pauses: new WritePauses({ access, fileSystems, freezer, isDeviceInUse, paths, stopping, targets }),
    trash,
    balloons,
    snapshotSpace: new SnapshotSpace({ pools, trash, balloons }),
    use: new VolumeUse({
      node,
      records,
      counts,
      paths,
      fileSystems,
      balloons,
      readActivities,
      readPools: () => readPools(paths),
    }),
    hidden: new HiddenVolumes({ node, engine, records }),
    scheduler: createScheduler({ ...config.scheduler, view: paths.view }),
  };
}

function collectDeps(ctx: Ctx, parts: VolumesParts, plane: DataPlane, helpers: Helpers): VolumeDeps {
  const { config, engine } = parts;
  return {
    ...parts,
    ...plane,
    ...helpers,
    accessMode: config.access,
    defaults: config.defaults,
    drainTimeoutMs: config.drainTimeoutMs,
    failoverAfterMs: config.failoverAfterMs,
    maxVolumes: config.maxVolumes,
    mountTimeoutMs: config.mountTimeoutMs,
    placementDefaults: config.placement,
    targetAddress: config.targetAddress,
    targetPorts: config.targetPorts,
    trashKeepMs: config.trashKeepMs,
    vsmIdleMs: config.vsmIdleMs,
    isImportingImage: () => engine.imageState() === 'importing',
    isDeviceInUse,
    engineRun: () => identifyEngineRun(parts.paths.view, config.dockerSocket),
    background: ctx,
  };
}

/** Builds the parts that converge volumes. Tests call this with a data plane in memory. */
export function connectVolumes(deps: VolumeDeps): ConnectedVolumes {
  const converger = new Converger(deps);
  const work = new VolumeWork(deps, converger);
  const spaces = new SpaceReports(deps);
  const waiting = new WaitingContainers({ ...deps, converger, work });
  const lateReleases = new LateReleases({ ...deps, work, spaces });
  const ofDisks = { adoption: new Adoption(deps, work), describer: new Describer(deps) };
  const connected: ConnectedDeps = { ...deps, ...ofDisks, converger, work, spaces, lateReleases, waiting };
  const service = new LocalVolumeService(connected);
  return {
    deps: connected,
    service,
    pathMounts: new PathMounts(connected, service),
    trashService: new TrashService(connected),
    upkeep: new Upkeep(connected),
    spaces,
    waiting,
    work,
    releaseFromUnavailableHost: (ctx, volume) =>
      work.locks.run(ctx, volume.name, () => releaseFromUnavailableNode(ctx, connected, volume)),
  };
}

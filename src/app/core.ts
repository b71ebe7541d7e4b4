/** Collects what the services get from the rest of the plugin. */
import path from 'node:path';
import type { TrashRequests } from '../admin/routes/trash.js';
import { DiskWatch, writeTestByte } from '../dataplane/disk-watch.js';
import { OwnEvents } from '../docker/own-events.js';
import type { Core } from '../services/core.js';
import type { Volumes } from '../volumes/build.js';
import type { StartingService } from '../volumes/requests/starting-service.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';

export interface CoreParts {
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly volumes: Volumes;
  readonly trashRequests: TrashRequests;
  readonly driver: StartingService;
}

export function buildCore({ cluster, driver, host, trashRequests, volumes }: CoreParts): Core {
  const { config, paths } = host;
  const { deps } = volumes;
  return {
    node: host.identity.node,
    clusterId: host.identity.cluster,
    config,
    paths,
    engine: host.engine,
    jobs: host.jobs,
    disks: createDiskWatch(host),
    events: new OwnEvents(),

    state: cluster.state,
    ownState: cluster.ownState,
    cache: cluster.cache,
    records: cluster.records,
    operations: cluster.operations,
    liveness: cluster.liveness,
    inventory: cluster.inventory,
    link: cluster.link,
    scheduler: volumes.scheduler,
    scheduling: volumes.scheduling,
    duplicate: cluster.duplicate,
    isAlone: cluster.isAlone,
    isBeingTakenDown: () => deps.isBeingTakenDown?.() ?? false,

    volumes: volumes.service,
    work: volumes.work,
    trash: volumes.trash,
    use: volumes.use,
    spaces: volumes.spaces,
    snapshotSpace: volumes.snapshotSpace,
    pauses: deps.pauses,
    stopping: deps.stopping,
    releaseFromUnavailableHost: volumes.releaseFromUnavailableHost,
    restoreVolume: (id, name) => trashRequests.restore(id, name),
    denyVolumeOnce: (name, call) => driver.denyOnce(name, call),

    pools: deps.pools,
    cephPools: volumes.cephPools,
    targets: deps.targets,
    fileSystems: volumes.fileSystems,
    grower: deps.grower,
    hostPathOf: deps.hostPathOf,

    defaults: config.defaults,
    placementDefaults: config.placement,
    failoverAfterMs: config.failoverAfterMs,
    maxVolumes: config.maxVolumes,
    mountTimeoutMs: config.mountTimeoutMs,
    targetAddress: config.targetAddress,
    targetPorts: config.targetPorts,
  };
}

/** The plugin's own files are in Docker's data directory, so that test needs no answer of the engine. */
function createDiskWatch({ appDirectory, paths }: Host): DiskWatch {
  const testIn = (directory: string) => () => writeTestByte(path.join(directory, 'disk-test'));
  return new DiskWatch([
    { name: paths.state, write: testIn(paths.view(paths.cache)) },
    { name: "Docker's data directory", write: testIn(appDirectory) },
  ]);
}

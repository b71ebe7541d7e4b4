/** Collects what the services get from the rest of the plugin. */
import path from 'node:path';
import type { TrashRequests } from '../admin/routes/trash.js';
import { keys } from '../cluster/state/keys.js';
import { records } from '../cluster/state/records.js';
import { HostDisk } from '../dataplane/user-files/disk.js';
import { findWritableMounts } from '../dataplane/user-files/writable.js';
import { HostFiles } from '../docker/host-files.js';
import { findHostRoot } from '../lib/host-root.js';
import { decodeAll } from '../volumes/records/known-volumes.js';
import { DiskWatch, writeTestByte } from '../dataplane/disk-watch.js';
import { OwnEvents } from '../docker/own-events.js';
import { VolumeUsers } from '../operations/volume-users.js';
import type { Core } from '../services/core.js';
import type { Volumes } from '../volumes/build.js';
import type { StartingService } from '../volumes/requests/starting-service.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';
import { Notifications } from '../cluster/notifications/notifications.js';
import { SnapshotChanges } from '../volumes/snapshot-changes.js';
import { RollbackReplicas } from '../operations/rollback-replicas.js';
import { HostPopulator } from '../operations/populating/host-populator.js';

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
  const events = new OwnEvents();
  const snapshotChanges = new SnapshotChanges();
  const rollbackReplicas = new RollbackReplicas({
    node: deps.node,
    duplicate: cluster.duplicate,
    records: deps.records,
    pools: deps.pools,
    targets: deps.targets,
    snapshotSpace: deps.snapshotSpace,
    work: volumes.work,
    snapshotChanges,
    events,
  });
  const populator = new HostPopulator({
    node: deps.node,
    records: deps.records,
    liveness: deps.liveness,
    scheduler: deps.scheduler,
    inventory: deps.inventory,
    link: deps.link,
    defaults: deps.defaults,
    placementDefaults: deps.placementDefaults,
    extensions: deps.extensions,
    paths,
    pools: deps.pools,
    targets: deps.targets,
    fileSystems: deps.fileSystems,
    hostPathOf: deps.hostPathOf,
    snapshotSpace: deps.snapshotSpace,
    service: volumes.service,
    work: volumes.work,
    operations: cluster.operations,
    replicas: rollbackReplicas,
    snapshotChanges,
  });
  return {
    node: host.identity.node,
    clusterId: host.identity.cluster,
    config,
    paths,
    engine: host.engine,
    jobs: host.jobs,
    roles: host.roles,
    disks: createDiskWatch(host),
    userDisk: new HostDisk({
      files: new HostFiles(host.engine, 'openebs-project-files'),
      findRoot: () => findHostRoot(paths.view),
      findWritable: (ctx) => findWritableMounts(ctx, host.engine),
    }),
    events,

    state: cluster.state,
    ownState: cluster.ownState,
    cache: cluster.cache,
    records: cluster.records,
    operations: cluster.operations,
    users: new VolumeUsers({
      records: cluster.records,
      liveness: cluster.liveness,
      link: cluster.link,
      releaseFromUnavailableHost: volumes.releaseFromUnavailableHost,
    }),
    liveness: cluster.liveness,
    inventory: cluster.inventory,
    link: cluster.link,
    notifications: new Notifications(cluster.state),
    scheduler: volumes.scheduler,
    scheduling: volumes.scheduling,
    duplicate: cluster.duplicate,
    etcdHosts: () =>
      decodeAll(records.peer, cluster.cache.list(keys.peers)).flatMap(({ member, node }) =>
        member === null ? [] : node,
      ),
    isAlone: cluster.isAlone,
    isBeingTakenDown: deps.isBeingTakenDown,

    volumes: volumes.service,
    extensions: deps.extensions,
    work: volumes.work,
    trash: volumes.trash,
    use: volumes.use,
    spaces: volumes.spaces,
    snapshotSpace: volumes.snapshotSpace,
    snapshotChanges,
    rollbackReplicas,
    populator,
    pauses: deps.pauses,
    stopping: deps.stopping,
    awaitNetworks: (names) => {
      volumes.waiting.awaitNetworks(names);
    },
    releaseFromUnavailableHost: volumes.releaseFromUnavailableHost,
    restoreVolume: (id, name) => trashRequests.restore(id, name),
    denyVolumeOnce: (name, call) => driver.denyOnce(name, call),

    pools: deps.pools,
    cephPools: volumes.cephPools,
    ceph: volumes.ceph,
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

/**
 * Tests Docker's disk in the plugin's own directory, which is in Docker's data directory. So the test works
 * without the engine.
 */
function createDiskWatch({ appDirectory, paths }: Host): DiskWatch {
  const testIn = (directory: string) => () => writeTestByte(path.join(directory, 'disk-test'));
  return new DiskWatch([
    { name: paths.state, write: testIn(paths.view(paths.cache)) },
    { name: "Docker's data directory", write: testIn(appDirectory) },
  ]);
}

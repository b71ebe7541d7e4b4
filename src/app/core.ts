/** Collects what the services get from the rest of the plugin. */
import path from 'node:path';
import type { TrashRequests } from '../admin/routes/trash.js';
import { keys } from '../cluster/state/keys.js';
import { records } from '../cluster/state/records.js';
import { readHostMounts } from '../dataplane/mounts/volume-mounts.js';
import { HostDisk } from '../dataplane/user-files/disk.js';
import { findWritableMounts } from '../dataplane/user-files/writable.js';
import { KnownCopiedFiles } from '../docker/copied-files.js';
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
  const { deps } = volumes;
  const events = new OwnEvents();
  const snapshotChanges = new SnapshotChanges();
  const rollbackReplicas = new RollbackReplicas(deps, snapshotChanges, events);
  const populator = new HostPopulator({
    ...deps,
    service: volumes.service,
    operations: cluster.operations,
    replicas: rollbackReplicas,
    snapshotChanges,
  });
  return {
    ...deps,
    clusterId: host.identity.cluster,
    config: host.config,
    jobs: host.jobs,
    roles: host.roles,
    disks: createDiskWatch(host),
    userDisk: new HostDisk({
      files: new HostFiles(host.engine, 'openebs-project-files'),
      findRoot: () => findHostRoot(host.paths.view),
      readMounts: () => readHostMounts(host.paths.view),
      findWritable: (ctx) => findWritableMounts(ctx, host.engine),
    }),
    events,
    copiedFiles: new KnownCopiedFiles(),

    state: cluster.state,
    ownState: cluster.ownState,
    cache: cluster.cache,
    operations: cluster.operations,
    users: new VolumeUsers(volumes),
    notifications: new Notifications(cluster.state),
    scheduling: volumes.scheduling,
    duplicate: cluster.duplicate,
    etcdHosts: () =>
      decodeAll(records.peer, cluster.cache.list(keys.peers)).flatMap(({ member, node }) =>
        member === null ? [] : node,
      ),
    isAlone: cluster.isAlone,

    volumes: volumes.service,
    pathMounts: volumes.pathMounts,
    snapshotChanges,
    rollbackReplicas,
    populator,
    releaseFromUnavailableHost: volumes.releaseFromUnavailableHost,
    restoreVolume: (id, name) => trashRequests.restore(id, name),
    denyVolumeOnce: (name, call) => driver.denyOnce(name, call),

    instantPool: volumes.instantPool,
    cephPools: volumes.cephPools,
    ceph: volumes.ceph,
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

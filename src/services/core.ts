import type { RecordCache } from '../cluster/state/record-cache.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import type { State } from '../cluster/state/state.js';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import type { DiskWatch } from '../dataplane/disk-watch.js';
import type { SharingJobs } from '../dataplane/jobs/jobs.js';
import type { CephClient } from '../dataplane/pools/ceph/client/client.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import type { HostDisk } from '../dataplane/user-files/disk.js';
import type { KnownCopiedFiles } from '../docker/copied-files.js';
import type { OwnEvents } from '../docker/own-events.js';
import type { Operations } from '../operations/operations.js';
import type { VolumeUsers } from '../operations/volume-users.js';
import type { PathMounts } from '../volumes/paths/path-mounts.js';
import type { CephPools } from '../volumes/pools/ceph-pools.js';
import type { InstantPool } from '../volumes/pools/instant-pool.js';
import type { LocalVolumeService } from '../volumes/requests/local-service.js';
import type { Scheduling } from '../volumes/scheduling.js';
import type { Notifications } from '../cluster/notifications/notifications.js';
import type { SnapshotChanges } from '../volumes/snapshot-changes.js';
import type { RollbackReplicas } from '../operations/rollback-replicas.js';
import type { Populator } from '../operations/populating/populator.js';
import type { ConnectedDeps } from '../volumes/connected-deps.js';

/**
 * What the plugin offers to its services: all that the code in volumes/ has, and the fields below, which
 * app/core.ts fills in. A part of a service takes this object, and not a copy of some fields.
 */
export interface Core extends ConnectedDeps {
  // This host.
  readonly clusterId: string;
  readonly config: Config;
  readonly jobs: SharingJobs;
  readonly roles: RoleContainers;
  readonly disks: DiskWatch;
  readonly userDisk: HostDisk;
  readonly events: OwnEvents;
  readonly copiedFiles: KnownCopiedFiles;

  // The cluster.
  readonly state: State;
  /** Like `state`, but it rejects writes if this host is a clone. */
  readonly ownState: State;
  readonly cache: RecordCache;
  readonly operations: Operations;
  readonly users: VolumeUsers;
  readonly notifications: Notifications;
  readonly scheduling: Scheduling;
  /** Another host that has the same node ID: records of this node may belong to that host. */
  readonly duplicate: { readonly host: string | null; readonly isChecked: boolean };
  /** Returns the hosts that run a member of the plugin's own etcd. */
  readonly etcdHosts: () => readonly string[];
  /** True if no other host can use shared state. */
  readonly isAlone: boolean;

  // The volumes.
  readonly volumes: LocalVolumeService;
  readonly pathMounts: PathMounts;
  readonly snapshotChanges: SnapshotChanges;
  readonly rollbackReplicas: RollbackReplicas;
  readonly populator: Populator;
  /**
   * Frees a volume whose user has been unavailable for FAILOVER_AFTER. Does nothing with any other volume.
   */
  readonly releaseFromUnavailableHost: (ctx: Ctx, volume: VolumeRecord) => Promise<unknown>;
  /** Restores the volume with this ID from the trash. */
  readonly restoreVolume: (id: string, name: string) => Promise<unknown>;
  /** Runs a call of the engine, during which the driver answers once that it does not have this volume. */
  readonly denyVolumeOnce: (name: string, call: () => Promise<void>) => Promise<void>;

  // The data plane.
  readonly instantPool: InstantPool;
  readonly cephPools: CephPools;
  readonly ceph: CephClient;
}

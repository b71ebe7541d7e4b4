import type { Inventory } from '../cluster/inventory/inventory.js';
import type { Link } from '../cluster/link/link.js';
import type { Scheduler } from '../cluster/scheduler/scheduler.js';
import type { RecordCache } from '../cluster/state/record-cache.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import type { State } from '../cluster/state/state.js';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import type { DiskWatch } from '../dataplane/disk-watch.js';
import type { FileSystems } from '../dataplane/file-systems/file-systems.js';
import type { Grower } from '../dataplane/file-systems/grower.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { Jobs } from '../dataplane/jobs/jobs.js';
import type { HostPathOf } from '../dataplane/mounts/host-mounts.js';
import type { Pools } from '../dataplane/pools/pools.js';
import type { CephClient } from '../dataplane/pools/ceph/client/client.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import type { HostDisk } from '../dataplane/user-files/disk.js';
import type { Targets } from '../dataplane/vsm/targets.js';
import type { Engine } from '../docker/engine.js';
import type { OwnEvents } from '../docker/own-events.js';
import type { Operations } from '../operations/operations.js';
import type { VolumeUsers } from '../operations/volume-users.js';
import type { VolumeWork } from '../volumes/converge/volume-work.js';
import type { CephPools } from '../volumes/pools/ceph-pools.js';
import type { Liveness } from '../volumes/records/liveness.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';
import type { LocalVolumeService } from '../volumes/requests/local-service.js';
import type { Scheduling } from '../volumes/scheduling.js';
import type { SnapshotSpace } from '../volumes/space/snapshot-space.js';
import type { SpaceReports } from '../volumes/space/space-reports.js';
import type { VolumeUse } from '../volumes/space/volume-use.js';
import type { Trash } from '../volumes/trash/trash.js';
import type { StoppingContainers } from '../volumes/using/stopping-containers.js';
import type { WritePauses } from '../volumes/using/write-pauses.js';
import type { Notifications } from '../cluster/notifications/notifications.js';
import type { VolumeExtensions } from '../volumes/extensions.js';
import type { SnapshotChanges } from '../volumes/snapshot-changes.js';
import type { RollbackReplicas } from '../operations/rollback-replicas.js';
import type { Populator } from '../operations/populating/populator.js';

/**
 * What the plugin offers to its services. app/core.ts fills in each field. The names are those of
 * `VolumeDeps`, so a service can pass this object to any part that needs nothing else.
 */
export interface Core {
  // This host.
  readonly node: string;
  readonly clusterId: string;
  readonly config: Config;
  readonly paths: HostPaths;
  readonly engine: Engine;
  readonly jobs: Jobs;
  readonly roles: RoleContainers;
  readonly disks: DiskWatch;
  readonly userDisk: HostDisk;
  readonly events: OwnEvents;

  // The cluster.
  readonly state: State;
  /** Like `state`, but it rejects writes if this host is a clone. */
  readonly ownState: State;
  readonly cache: RecordCache;
  readonly records: VolumeRecords;
  readonly operations: Operations;
  readonly users: VolumeUsers;
  readonly liveness: Liveness;
  readonly inventory: Inventory;
  readonly link: Link;
  readonly notifications: Notifications;
  readonly scheduler: Scheduler;
  readonly scheduling: Scheduling;
  /** Another host that has the same node ID: records of this node may belong to that host. */
  readonly duplicate: { readonly host: string | null; readonly isChecked: boolean };
  /** Returns the hosts that run a member of the plugin's own etcd. */
  readonly etcdHosts: () => readonly string[];
  /** True if no other host can use shared state. */
  readonly isAlone: boolean;
  /** True once `cluster down` has begun on this host: then nothing may be repaired. */
  readonly isBeingTakenDown: () => boolean;

  // The volumes.
  readonly volumes: LocalVolumeService;
  readonly extensions: VolumeExtensions;
  readonly work: VolumeWork;
  readonly trash: Trash;
  readonly use: VolumeUse;
  readonly spaces: SpaceReports;
  readonly snapshotSpace: SnapshotSpace;
  readonly snapshotChanges: SnapshotChanges;
  readonly rollbackReplicas: RollbackReplicas;
  readonly populator: Populator;
  readonly pauses: WritePauses;
  readonly stopping: StoppingContainers;
  /**
   * A container that cannot attach to one of these networks then waits and starts, as it does for a volume.
   */
  readonly awaitNetworks: (names: readonly string[]) => void;
  /**
   * Frees a volume whose user has been unavailable for FAILOVER_AFTER. Does nothing with any other volume.
   */
  readonly releaseFromUnavailableHost: (ctx: Ctx, volume: VolumeRecord) => Promise<unknown>;
  /** Restores the volume with this ID from the trash. */
  readonly restoreVolume: (id: string, name: string) => Promise<unknown>;
  /** Runs a call of the engine, during which the driver answers once that it does not have this volume. */
  readonly denyVolumeOnce: (name: string, call: () => Promise<void>) => Promise<void>;

  // The data plane.
  readonly pools: Pools;
  readonly cephPools: CephPools;
  readonly ceph: CephClient;
  readonly targets: Targets;
  readonly fileSystems: FileSystems;
  readonly grower: Grower;
  readonly hostPathOf: HostPathOf;

  // Settings that the code in volumes/ expects as separate fields.
  readonly defaults: Config['defaults'];
  readonly placementDefaults: Config['placement'];
  readonly failoverAfterMs: number;
  readonly maxVolumes: number;
  readonly mountTimeoutMs: number;
  readonly targetAddress: string;
  readonly targetPorts: Config['targetPorts'];
}

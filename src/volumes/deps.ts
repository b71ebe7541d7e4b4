/**
 * The dependencies of the files in volumes/. `collectDeps` in build.ts fills in each field, and tests replace
 * those that access the host.
 */
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import type { Access, IsDeviceInUse } from '../dataplane/access/access.js';
import type { FileSystems } from '../dataplane/file-systems/file-systems.js';
import type { Grower } from '../dataplane/file-systems/grower.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { HostPathOf } from '../dataplane/mounts/host-mounts.js';
import type { PathMounter } from '../dataplane/mounts/path-mounter.js';
import type { Sensors } from '../dataplane/sensors.js';
import type { FileGuard } from '../dataplane/pools/file/file-guard.js';
import type { HiddenFiles } from '../dataplane/pools/file/hidden-files.js';
import type { Pools } from '../dataplane/pools/pools.js';
import type { Targets } from '../dataplane/vsm/targets.js';
import type { Engine } from '../docker/engine.js';
import type { Inventory } from '../cluster/inventory/inventory.js';
import type { Link } from '../cluster/link/link.js';
import type { Scheduler } from '../cluster/scheduler/scheduler.js';
import type { PathList } from './paths/list.js';
import type { MountCounts } from './using/mount-counts.js';
import type { Liveness } from './records/liveness.js';
import type { VolumeRecords } from './records/volume-records.js';
import type { Balloons } from './space/balloons.js';
import type { SnapshotSpace } from './space/snapshot-space.js';
import type { HiddenVolumes } from './upkeep/hidden-volumes.js';
import type { RepairLog } from './upkeep/repair-log.js';
import type { VolumeUse } from './space/volume-use.js';
import type { Trash } from './trash/trash.js';
import type { StoppingContainers } from './using/stopping-containers.js';
import type { WritePauses } from './using/write-pauses.js';
import type { VolumeExtensions } from './extensions.js';

type Settings =
  | 'defaults'
  | 'drainTimeoutMs'
  | 'failoverAfterMs'
  | 'maxVolumes'
  | 'mountTimeoutMs'
  | 'targetAddress'
  | 'targetPorts'
  | 'trashKeepMs'
  | 'vsmIdleMs';

/** The settings, records and adapters of this host. config.json describes the settings. */
export interface VolumeDeps extends Pick<Config, Settings> {
  /** This host. */
  readonly node: string;
  readonly records: VolumeRecords;
  readonly liveness: Liveness;
  readonly inventory: Inventory;
  readonly link: Link;
  readonly scheduler: Scheduler;
  readonly counts: MountCounts;
  readonly pools: Pools;
  readonly trash: Trash;
  readonly fileGuard: FileGuard;
  readonly hiddenFiles: HiddenFiles;
  readonly targets: Targets;
  readonly access: Access;
  readonly isDeviceInUse: IsDeviceInUse;
  /** Returns a text that changes when the engine restarts. */
  readonly engineRun: () => string;
  readonly sensors: Sensors;
  readonly fileSystems: FileSystems;
  readonly grower: Grower;
  readonly paths: HostPaths;
  readonly hostPathOf: HostPathOf;
  readonly pathList: PathList;
  readonly pathMounter: PathMounter;
  readonly engine: Engine;
  readonly balloons: Balloons;
  readonly snapshotSpace: SnapshotSpace;
  readonly pauses: WritePauses;
  readonly stopping: StoppingContainers;
  readonly extensions: VolumeExtensions;
  readonly use: VolumeUse;
  readonly hidden: HiddenVolumes;
  readonly repairs: RepairLog;
  /** How this host attaches the volumes that it stores (ACCESS). */
  readonly accessMode: Config['access'];
  /** The default placement options of this host, by name (PLACEMENT). */
  readonly placementDefaults: Config['placement'];
  /** Another host that has the same node ID: records of this node may belong to that host. */
  readonly duplicate: { readonly host: string | null };
  /** True while the cluster is being taken down on this host: then the plugin must not repair anything. */
  readonly isBeingTakenDown: () => boolean;
  /** True while this host has lost its heartbeat: what it knows about other hosts may then be outdated. */
  readonly isCutOff: () => boolean;
  /** True while Docker imports the image of the plugin's containers. */
  readonly isImportingImage: () => boolean;
  /** For work that continues after its call was answered. */
  readonly background: Ctx;
}

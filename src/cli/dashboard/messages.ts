/** What the server of the dashboard sends to its page. Hosts have their names, and times are in the format of RFC 3339. */
import type { OperationMessage, VolumeMessage } from '../../admin/messages.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { Finding } from '../status/finding.js';

/** GET /api/overview */
export interface Overview {
  /** The time of this host in milliseconds since 1970. Ages do not depend on the clock of the browser. */
  readonly nowMs: number;
  readonly version: string;
  readonly findings: readonly Finding[];
  readonly hosts: readonly HostView[];
  readonly cephPools: readonly PoolView[];
  readonly volumes: readonly VolumeRow[];
  readonly trash: readonly DeletedVolumeView[];
  /** This and the next are null while etcd does not answer. */
  readonly projects: readonly ProjectRow[] | null;
  readonly operations: readonly OperationRow[] | null;
}

/** A host. Its volumes are those with its ID in `status.node`. */
export interface HostView {
  readonly id: string;
  readonly name: string;
  readonly isSelf: boolean;
  readonly isWell: boolean;
  /** For example `unavailable 3 min, drained`. */
  readonly state: string;
  readonly pools: readonly PoolView[];
  /** The named volumes of Docker's own driver; null: unknown. */
  readonly localVolumes: readonly string[] | null;
}

/** A pool. Both numbers are 0 if they are unknown. */
export interface PoolView {
  readonly name: string;
  readonly sizeBytes: number;
  readonly freeBytes: number;
}

/**
 * What is left of a volume if its pool is lost.
 * - `none`: nothing, because it has no backup.
 * - `unreliable`: a backup that has failed its verification, or whose repository is unknown.
 * - `nearby`: a backup in a directory, which may be on the same host, or on a server with the name or address of that host.
 * - `server`: a backup on another server.
 */
export type Fallback = 'none' | 'unreliable' | 'nearby' | 'server';

/** A volume, and who uses it. */
export interface VolumeRow extends Pick<VolumeMessage, 'name' | 'createdAt' | 'status'> {
  readonly fallback: Fallback;
  readonly containers: readonly string[];
  readonly projects: readonly string[];
}

/** A Compose project on one host, or a single container that has asked for failover. */
export interface ProjectRow {
  readonly name: string;
  readonly kind: 'project' | 'container';
  readonly host: string;
  readonly containers: number;
  readonly volumes: readonly string[];
  /** Compose has also created a volume of Docker's own driver for it. */
  readonly hasLocalVolume: boolean;
  /** Its standby, or why it has none; null: it has not asked for one. */
  readonly standby: string | null;
}

/** An operation. */
export interface OperationRow extends OperationMessage {
  readonly details: string;
}

/** GET /api/events, the newest first. Each has its time, host, type, action, object and attributes. */
export type EventRows = readonly (readonly string[])[];

/** GET /api/snapshots and /api/backups, with the parameter `volume`. */
export interface History {
  readonly points: readonly PointInTime[];
  /** Why some may be missing. */
  readonly problems: readonly string[];
}

/** A snapshot or a backup. */
export interface PointInTime {
  readonly type: 'snapshot' | 'backup';
  readonly name: string;
  readonly time: string;
  readonly details: string;
  /** The arguments of `docker openebs` that return the volume to it. */
  readonly command: readonly string[];
}

/** GET /api/cost?volume=NAME, which the page shows before a snapshot or a backup. */
export interface Cost {
  readonly text: string;
  /** Writers would wait for so long that the request needs the parameter `yes`. */
  readonly needsConsent: boolean;
}

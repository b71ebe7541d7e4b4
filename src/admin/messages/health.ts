import type { OlderRole } from '../../dataplane/roles/role-checks.js';
import type { EventStreamStats } from '../../docker/event-stream.js';
import type { OwnImageState } from '../../docker/own-image.js';
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import type { CacheStart } from '../../cluster/state/record-cache.js';
import type { Repair } from '../../volumes/upkeep/repair-log.js';
import type { OrphanedItem } from '../../volumes/upkeep/orphaned-items.js';
import type { RegistryMessage } from './registry.js';
import type { Finding } from '../../lib/finding.js';

/** GET /v1/health. Answered from memory. */
export interface HealthMessage extends HealthReport {
  readonly version: string;
  /** The commit that the plugin was built from. Missing if the build did not know it. */
  readonly commit?: string | undefined;
}

export interface HealthReport {
  readonly node: string;
  /**
   * Cluster ID in this host's own file. The ID in etcd (ClusterMessage) can differ, for example with an
   * external etcd.
   */
  readonly cluster: string;
  readonly healthy: boolean;
  /** Failed maintenance tasks and their reasons. A task is removed when it succeeds. */
  readonly problems: Readonly<Record<string, string>>;
  /**
   * This field and the following ones are missing if the plugin only lists volumes because NODE_ID was
   * changed.
   */
  readonly recordsComplete?: boolean;
  /** The plugin is importing its image, starting etcd, or writing its record for the first time. */
  readonly isStarting?: boolean;
  /** The tasks among `problems` that have failed in a call to etcd. */
  readonly blockedByEtcd?: readonly string[];
  readonly cache?: CacheStart;
  readonly repairs?: readonly Repair[];
  /** Containers of this host that wait for a volume, are held back, or have a dead device. */
  readonly containers?: readonly ContainerProblem[];
  /** The paths of this host that lack their volumes, or whose containers do. */
  readonly paths?: readonly Finding[];
  readonly orphanedItems?: readonly OrphanedItem[];
  /** No container of a volume can start until `state` is `ready`. */
  readonly image?: {
    readonly current: string;
    readonly state?: OwnImageState;
    readonly older: readonly OlderRole[];
  };
  readonly observed?: ObservedMessage;
}

/** What the plugin does with the events of this host's engine. */
export interface ObservedMessage {
  readonly stream: EventStreamStats;
  readonly journal: { readonly lost: number; readonly failures: number; readonly queued: number };
  readonly registrator: RegistryMessage | null;
}

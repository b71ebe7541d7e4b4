/** What all requests about the cluster need, and what those that change the cluster of this host answer. */
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { RecordCache } from '../state/record-cache.js';
import type { State } from '../state/state.js';
import type { Address } from '../link/link.js';
import type { JoinToken } from '../join/token-text.js';
import type { Formation } from '../members/formation.js';
import type { OwnCluster } from '../own-cluster.js';
import type { ClusterExtension } from '../extension.js';

export interface RequestDeps {
  readonly own: OwnCluster;
  /** Manages the members of etcd; null on a host that no other host can join. */
  readonly formation: Formation | null;
  readonly paths: HostPaths;
  readonly node: string;
  readonly hostname: (ctx: Ctx) => Promise<string>;
  readonly state: State;
  readonly extensions: readonly ClusterExtension[];
  /** ID of the cluster that this host belongs to; null if this host has never read the cluster's record. */
  readonly clusterId: () => string | null;
  readonly cache: Pick<RecordCache, 'close' | 'list'>;
  /**
   * Rejects new creates, removals and mounts until the returned function is called. Resolves when the running
   * ones have ended.
   */
  readonly pause: (ctx: Ctx, why: string) => Promise<() => void>;
  readonly discover: (ctx: Ctx, specification: string, token: JoinToken) => Promise<readonly Address[]>;
  /** Ends this process a moment later; the engine starts the next one. */
  readonly restart: (why: string) => void;
}

/**
 * Answer to a request that changes this host's cluster. The next start of the plugin carries the change out.
 */
export interface ClusterChange {
  /**
   * ID of the cluster that this host will belong to. Null: a new cluster of its own, which does not exist
   * yet.
   */
  readonly cluster: string | null;
  /** Address at which other hosts will reach this host; null if no host can join it. */
  readonly advertise: string | null;
  /** ID of a recovery. `/v1/cluster` shows it when the recovery is complete. */
  readonly change?: string;
  /** What a join changes for this host. */
  readonly notes?: readonly string[];
}

/** How long a request waits to find out whether etcd answers. */
export const ETCD_MS = 5000;

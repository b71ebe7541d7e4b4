import type { ContainerProblem } from '../../cluster/state/node-records.js';
import type { NodeRecord } from '../../cluster/state/records.js';

/** GET /v1/nodes. Reads shared state, or this host's cache if shared state does not answer. */
export interface NodesMessage {
  readonly nodes: readonly NodeMessage[];
  /**
   * Why shared state did not answer: the nodes are then from the cache, and their state is unknown. Null if
   * it answered.
   */
  readonly problem: string | null;
}

type NodeFact = 'hostname' | 'address' | 'engineVersion' | 'pluginVersion' | 'pools' | 'labels';

/** One node of the cluster. The facts of its record are empty if the record is missing or damaged. */
export interface NodeMessage extends Readonly<Pick<NodeRecord, NodeFact>> {
  readonly id: string;
  /** True for the host that answers. */
  readonly self: boolean;
  /** `unavailable`: the heartbeat has expired. That takes 15 s after the plugin was killed. */
  readonly state: 'alive' | 'unavailable' | 'unknown';
  /** The node is alive, but its plugin has stopped while containers use volumes there. */
  readonly isStopped?: boolean;
  /** Names of the node's pools that have no more space for volumes. It is missing if there are none. */
  readonly fullPools?: readonly string[] | undefined;
  /** Names of the node's pools whose image or device is not mounted. It is missing if there are none. */
  readonly unmountedPools?: readonly string[] | undefined;
  /** The disk with Docker's data. It is missing if that is the disk of the pool `default`. */
  readonly engineDisk?: { readonly sizeBytes: number; readonly freeBytes: number } | undefined;
  /** Start of the node's plugin, RFC 3339; null if the node is not alive. */
  readonly since: string | null;
  /**
   * The node has been unavailable for at least this time. Null if the time is unknown, or if the node is
   * alive.
   */
  readonly unavailableSeconds: number | null;
  /** Problems of volumes on the node, by volume name. */
  readonly problems?: Readonly<Record<string, string>>;
  /** As in `HealthReport`. */
  readonly containers?: readonly ContainerProblem[];
  /** How the disk of the node's state, or that of Docker's data, fails. It is missing while both work. */
  readonly diskProblem?: string;
  /** Another host that runs with the same node ID, as "NAME (ADDRESS)". */
  readonly duplicate?: string;
  /** Set by `docker openebs host drain`. */
  readonly drained: boolean;
  /** Problem of the node's record; empty if there is none. */
  readonly error: string;
}

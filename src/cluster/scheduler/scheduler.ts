/** Contract of a scheduler: it decides which host gets a volume or a container. */
import type { Ctx } from '../../context.js';
import type { Placement } from '../../lib/placement.js';

/** Ranks the hosts for a volume or a container. */
export interface Scheduler {
  /** True if it also decides about volumes without placement options. */
  readonly decidesAll: boolean;
  /** @throws `unavailable` while the scheduler cannot decide */
  check(ctx: Ctx): Promise<void>;
  /**
   * Returns each host once: first the hosts that can run the workload, the best one first, then the others.
   * Changes nothing.
   * @throws `unavailable` if the scheduler cannot decide
   */
  rank(ctx: Ctx, workload: Workload, hosts: readonly CandidateHost[]): Promise<readonly HostVerdict[]>;
}

/** What a scheduler says about one host. */
export interface HostVerdict {
  /** ID of the host. */
  readonly host: string;
  readonly isPossible: boolean;
  /** For users: why the host has this rank, or why it cannot run the workload. */
  readonly reason: string;
}

/** The volume or container that needs a host. */
export interface Workload extends Placement {
  readonly kind: 'volume' | 'container';
  readonly name: string;
  /** ID of the host that requests the placement. */
  readonly from: string;
  readonly needs: ResourceNeeds;
}

/** The resources that a workload takes from its host. */
export interface ResourceNeeds {
  /** Disk space for a volume. `atOnce`: the volume takes all of it when it is created. */
  readonly disk?: { readonly pool: string; readonly bytes: number; readonly atOnce?: boolean };
  readonly memoryBytes?: number;
  readonly processors?: number;
  readonly ports?: readonly number[];
  /** Docker's name of the architecture, e.g. amd64 or arm64. */
  readonly architecture?: string;
}

/** What a scheduler knows about a host. */
export interface CandidateHost {
  readonly id: string;
  readonly hostname: string;
  /** How long the host has been unavailable; 0 if it is alive; null: unknown. */
  readonly unavailableMs: number | null;
  readonly isDrained: boolean;
  readonly labels: Readonly<Record<string, string>>;
  /**
   * Facts about its engine, with names in lower case: architecture, operatingsystem, kernelversion,
   * storagedriver, ostype.
   */
  readonly facts: Readonly<Record<string, string>>;
  readonly pools: Readonly<Record<string, PoolRoom>>;
  /** `usedBytes` is what containers have reserved. */
  readonly memory?: { readonly bytes: number; readonly usedBytes: number };
  readonly processors?: { readonly count: number; readonly used: number };
  readonly ports: readonly number[];
  readonly volumes: readonly string[];
  readonly containers: readonly { readonly id: string; readonly name: string; readonly image: string }[];
}

/** The size of a pool, and how much of it is free or promised. */
export interface PoolRoom {
  readonly sizeBytes: number;
  readonly freeBytes: number;
  /** Total size of its volumes. They take disk space only when data is written. */
  readonly promisedBytes: number;
}

/** What the scheduler says about a host, with the name that users see. */
export interface RankedHost extends HostVerdict {
  readonly hostname: string;
}

/** Asks the scheduler about a container, with what the records say about each host. */
export interface ContainerRanking {
  /**
   * Ranks all hosts, the best first.
   * @param ports node -> the ports that its containers publish
   */
  rankForContainer(
    ctx: Ctx,
    container: Omit<Workload, 'kind' | 'from'>,
    ports: ReadonlyMap<string, readonly number[]>,
  ): Promise<readonly RankedHost[]>;
}

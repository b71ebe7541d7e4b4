import type { Ctx } from '../../../context.js';
import type { Link } from '../../../cluster/link/link.js';
import type { Scheduling } from '../../../volumes/scheduling.js';
import type { FailoverDeps } from '../deps.js';

export interface StandbyDeps extends FailoverDeps {
  readonly link: Link;
  readonly scheduling: Pick<Scheduling, 'rankForContainer'>;
  /**
   * False while this host may have containers of the project that it has lost, or has not started since its
   * boot.
   */
  readonly isSettled: (name: string) => boolean;
  /** Rejects with the remedy unless this host has the Ceph client, or gets it now. */
  readonly prepareCephClient: (ctx: Ctx) => Promise<void>;
  /** Resolves with true if the Ceph of a pool answers this host. */
  readonly reachesPool: (ctx: Ctx, pool: string) => Promise<boolean>;
  /** Returns the hosts that run a member of the plugin's own etcd. */
  readonly etcdHosts: () => readonly string[];
  readonly freeMemoryBytes: () => number;
}

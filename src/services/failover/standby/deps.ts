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
  /** Returns the hosts that run a member of the plugin's own etcd. */
  readonly etcdHosts: () => readonly string[];
  readonly freeMemoryBytes: () => number;
}

import type { Ctx } from '../../context.js';
import type { Core } from '../core.js';
import type { Projects } from '../projects/front.js';
import type { ReceivedBundles } from './bundles.js';
import type { FailoverRecords } from './records.js';

/** The core, and the objects that the parts of this service share. They write only through `ownState`. */
export interface FailoverDeps extends Core {
  readonly projects: Projects;
  readonly failovers: FailoverRecords;
  readonly bundles: ReceivedBundles;
  /**
   * True if `project protect` has asked for the failover of this project, whose containers mount these
   * volumes.
   */
  readonly isAskedByProtection: (name: string, volumes: readonly string[]) => boolean;
  /**
   * False while this host may have containers of the project that it has lost, or has not started since its
   * boot.
   */
  readonly isSettled: (name: string) => boolean;

  // Tests replace these probes of the host.
  /** Resolves with true if a volume stalls, and only the other host reaches the host that stores it. */
  readonly isCutOffFromTarget: (ctx: Ctx, volumeId: string, other: string) => Promise<boolean>;
  readonly freeMemoryBytes: () => number;
}

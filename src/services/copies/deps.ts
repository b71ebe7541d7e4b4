import type { Core } from '../core.js';
import type { Projects } from '../projects/front.js';
import type { SnapshotService } from '../snapshots/front.js';
import type { SetSysctl } from './isolation/network.js';
import type { CopyStore } from './record.js';

export interface CopyDeps extends Core {
  readonly projects: Projects;
  readonly snapshots: SnapshotService;
  readonly store: CopyStore;
  readonly setSysctl: SetSysctl;
  /** How long a container without a health check must run in a copy that the plugin checks. */
  readonly settleMs: number;
}

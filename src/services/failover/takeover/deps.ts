import type { Notifications } from '../../../cluster/notifications/notifications.js';
import type { Config } from '../../../config/config.js';
import type { Ctx } from '../../../context.js';
import type { RecordCache } from '../../../cluster/state/record-cache.js';
import type { State } from '../../../cluster/state/state.js';
import type { LocalVolumeService } from '../../../volumes/requests/local-service.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import type { FailoverDeps } from '../deps.js';
import type { BootHold } from './boot-hold.js';

export interface TakeoverDeps extends FailoverDeps, Pick<Config, 'failoverAfterMs' | 'heartbeatMs'> {
  readonly failoverPauseMs: number;
  readonly state: Pick<State, 'get' | 'lease' | 'transact'>;
  readonly cache: Pick<RecordCache, 'get' | 'list' | 'onChange' | 'record' | 'refresh'>;
  readonly notifications: Pick<Notifications, 'send'>;
  readonly tracker: Pick<ProjectTracker, 'adopt'>;
  readonly bootHold: Pick<BootHold, 'held' | 'read' | 'save'>;
  readonly volumes: Pick<LocalVolumeService, 'mount' | 'unmount'>;
  /** Resolves with true if this host cannot write to a Ceph pool, but the other one can. */
  readonly isCutOffFromPool: (ctx: Ctx, pool: string, other: string) => Promise<boolean>;
  /** Resolves with true if a volume stalls, and only the other host reaches the host that stores it. */
  readonly isCutOffFromTarget: (ctx: Ctx, volumeId: string, other: string) => Promise<boolean>;
  /** Returns a text that changes when the engine restarts. */
  readonly engineRun: () => string;
  /** Another host that has the same node ID: records of this node may belong to that host. */
  readonly duplicate: { readonly host: string | null; readonly isChecked: boolean };
}

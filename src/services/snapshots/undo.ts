/** Puts the parts together that build on snapshots: rollbacks, clones and schedules. */
import type { Ctx } from '../../context.js';
import type { OperationKind } from '../../operations/operation.js';
import { cloneKind } from './clone.js';
import { HoldWatch } from './hold-watch.js';
import { beginRollback, rollbackKind } from './rollback.js';
import type { Rollbacks } from './rollbacks.js';
import { SnapshotSchedules } from './schedules.js';
import type { SnapshotService } from './snapshot-service.js';
import type { Core } from '../core.js';

export interface Undo {
  readonly rollbacks: Rollbacks;
  readonly schedules: SnapshotSchedules;
  readonly holds: HoldWatch;
  /** For the runner. */
  readonly kinds: readonly OperationKind[];
}

/** Starts background work, which ends when `life` aborts. */
export function startUndo(life: Ctx, core: Core, snapshots: SnapshotService): Undo {
  core.rollbackReplicas.serve(life, core.link);
  const holds = new HoldWatch(life, core);
  return {
    rollbacks: { begin: (ctx, request) => beginRollback(ctx, core, snapshots, request) },
    schedules: new SnapshotSchedules(core, snapshots, holds),
    holds,
    kinds: [rollbackKind(core), cloneKind(core, snapshots)],
  };
}

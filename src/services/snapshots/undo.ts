/** Puts the parts together that build on snapshots: rollbacks, clones and schedules. */
import type { Ctx } from '../../context.js';
import type { Link } from '../../cluster/link/link.js';
import type { OperationKind } from '../../operations/operation.js';
import type { Operations } from '../../operations/operations.js';
import type { VolumeUsers } from '../../operations/volume-users.js';
import type { VolumeWork } from '../../volumes/converge/volume-work.js';
import { type CloneDeps, cloneKind } from './clone.js';
import type { RollbackReplicas } from '../../operations/rollback-replicas.js';
import { beginRollback, rollbackKind } from './rollback.js';
import type { Rollbacks } from './rollbacks.js';
import { SnapshotSchedules } from './schedules.js';
import type { SnapshotService } from './snapshot-service.js';

export interface UndoParts extends CloneDeps {
  readonly link: Link;
  readonly work: VolumeWork;
  readonly operations: Operations;
  readonly replicas: RollbackReplicas;
  readonly snapshots: SnapshotService;
  readonly users: VolumeUsers;
}

export interface Undo {
  readonly rollbacks: Rollbacks;
  readonly schedules: SnapshotSchedules;
  /** For the runner. */
  readonly kinds: readonly OperationKind[];
}

/** Starts background work, which ends when `life` aborts. */
export function startUndo(life: Ctx, parts: UndoParts): Undo {
  parts.replicas.serve(life, parts.link);
  return {
    rollbacks: { begin: (ctx, request) => beginRollback(ctx, parts, request) },
    schedules: new SnapshotSchedules(parts),
    kinds: [rollbackKind(parts), cloneKind(parts)],
  };
}

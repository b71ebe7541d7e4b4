import type { Ctx } from '../../context.js';
import type { Operations } from '../../operations/operations.js';
import type { RollbackRequest } from '../snapshots/rollbacks.js';
import type { SnapshotService } from '../snapshots/snapshot-service.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Liveness } from '../../volumes/records/liveness.js';
import type { VolumeKey } from '../../volumes/records/volume-records.js';
import type { Definitions } from './definition/definitions.js';
import type { ProjectHostDeps } from './host-deps.js';
import type { ProjectTracker } from './tracker.js';
import type { OwnEvents } from '../../docker/own-events.js';

export interface ProjectDeps extends ProjectHostDeps {
  readonly definitions: Pick<Definitions, 'capture' | 'readHere' | 'withPresentFiles'>;
  readonly tracker: ProjectTracker;
  readonly liveness: Pick<Liveness, 'unavailableMs'>;
  readonly operations: Operations;
  readonly events: Pick<OwnEvents, 'note'>;
  readonly snapshots: Pick<SnapshotService, 'begin' | 'checkSpace' | 'estimate' | 'list' | 'remove'>;
  readonly beginRollback: (ctx: Ctx, request: RollbackRequest) => Promise<OperationRecord>;
  /**
   * Restores the volume with this ID from the trash.
   * @throws `not_found`
   */
  readonly restoreVolume: (ctx: Ctx, id: string, name: string) => Promise<unknown>;
  /**
   * Gives a volume another name.
   * @throws `conflict` if the name is taken; `in_use`
   */
  readonly renameVolume: (ctx: Ctx, volume: VolumeKey, newName: string) => Promise<void>;
}

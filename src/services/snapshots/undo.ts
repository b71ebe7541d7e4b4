/** Puts the parts together that build on snapshots: rollbacks, clones and schedules. */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Link } from '../../cluster/link/link.js';
import type { OperationKind } from '../../operations/operation.js';
import type { Operations } from '../../operations/operations.js';
import { StoppedContainers, type StoppedContainersDeps } from '../../operations/stopped-containers.js';
import { serveVolumeUsers, VolumeUsers, type VolumeUsersDeps } from '../../operations/volume-users.js';
import type { VolumeWork } from '../../volumes/converge/volume-work.js';
import { type CloneDeps, cloneKind } from './clone.js';
import type { RollbackReplicas } from '../../operations/rollback-replicas.js';
import { beginRollback, rollbackKind } from './rollback.js';
import type { Rollbacks } from './rollbacks.js';
import { SnapshotSchedules } from './schedules.js';
import type { SnapshotService } from './snapshot-service.js';
import type { HostPaths } from '../../dataplane/host-paths.js';

/** What these parts get from the rest of the plugin. */
export interface UndoParts
  extends CloneDeps, VolumeUsersDeps, Pick<StoppedContainersDeps, 'engine' | 'retryMs'> {
  readonly link: Link;
  readonly work: VolumeWork;
  readonly operations: Operations;
  readonly paths: HostPaths;
  readonly replicas: RollbackReplicas;
  readonly snapshots: SnapshotService;
}

/** What the rest of the plugin gets. */
export interface Undo {
  readonly rollbacks: Rollbacks;
  readonly schedules: SnapshotSchedules;
  readonly users: VolumeUsers;
  /** For the runner. */
  readonly kinds: readonly OperationKind[];
}

/** Builds the parts, and starts their work in the background, which ends when the signal aborts. */
export function startUndo(life: Ctx, parts: UndoParts): Undo {
  const { engine, link, paths } = parts;
  const file = paths.view(path.join(paths.cache, 'stopped-containers.json'));
  const stopped = new StoppedContainers(life, { ...parts, file });
  serveVolumeUsers(life, link, engine, stopped);
  void stopped.run();
  parts.replicas.serve(life, link);
  const schedules = new SnapshotSchedules(parts);
  const rollingBack = { ...parts, users: new VolumeUsers(parts) };
  return {
    rollbacks: { begin: (ctx, request) => beginRollback(ctx, rollingBack, request) },
    schedules,
    users: rollingBack.users,
    kinds: [rollbackKind(rollingBack), cloneKind(parts)],
  };
}

/** Connects the snapshots of Compose projects with the engine and with the snapshots of volumes. */
import type { TrashRequests } from '../admin/routes/trash.js';
import { createProjectEngine } from '../docker/project-engine.js';
import { ManifestFiles } from '../projects/manifest-files.js';
import { ProjectService } from '../projects/project-service.js';
import type { Rollbacks } from '../snapshots/rollbacks.js';
import type { SnapshotService } from '../snapshots/snapshot-service.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';
import type { OwnEvents } from '../docker/own-events.js';

/** What the start has opened for projects. */
export interface ProjectParts {
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly trashRequests: TrashRequests;
}

/** Builds the service. Its kinds of operations must be given to the runner. */
export function buildProjects(
  parts: ProjectParts,
  snapshots: SnapshotService,
  rollbacks: Rollbacks,
  events: OwnEvents,
): ProjectService {
  const { config, engine, identity, paths } = parts.host;
  return new ProjectService({
    node: identity.node,
    engine: createProjectEngine(paths.view(config.dockerSocket)),
    containers: engine,
    files: new ManifestFiles(paths.view(paths.projects)),
    records: parts.cluster.records,
    operations: parts.cluster.operations,
    events,
    snapshots,
    beginRollback: (ctx, request) => rollbacks.begin(ctx, request),
    restoreVolume: (_ctx, id) => parts.trashRequests.restore(id, undefined),
  });
}

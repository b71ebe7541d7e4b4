/** Connects the snapshots and moves of Compose projects with the engines, and with those of volumes. */
import type { TrashRequests } from '../admin/routes/trash.js';
import { EngineClient } from '../cluster/docker-api/engine-client.js';
import { TunneledProjectHosts } from '../services/projects/sending/tunneled-hosts.js';
import { Engines } from '../cluster/engines/engines.js';
import type { Ctx } from '../context.js';
import { createProjectEngine } from '../docker/project-engine.js';
import { syncOnHost } from '../lib/host-root.js';
import type { Moves } from '../services/moves/moves.js';
import { ManifestFiles } from '../services/projects/manifest-files.js';
import { ProjectMoves } from '../services/projects/move/project-moves.js';
import { ProjectService } from '../services/projects/project-service.js';
import type { Rollbacks } from '../services/snapshots/rollbacks.js';
import type { SnapshotService } from '../services/snapshots/snapshot-service.js';
import type { StartingService } from '../volumes/requests/starting-service.js';
import type { LocalVolumeService } from '../volumes/requests/local-service.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';
import type { OwnEvents } from '../docker/own-events.js';

/** Most programs that lack something on their host exit within this time. */
const SETTLE_MS = 5000;

/** What the start has opened for projects. */
export interface ProjectParts {
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly trashRequests: TrashRequests;
  readonly driver: Pick<StartingService, 'denyOnce'>;
}

/** The services on which projects build. */
export interface ProjectServices {
  readonly snapshots: SnapshotService;
  readonly rollbacks: Rollbacks;
  readonly volumes: Pick<LocalVolumeService, 'rename'>;
  readonly events: OwnEvents;
}

/** Builds the service. Its kinds of operations must be given to the runner. */
export function buildProjects(
  parts: ProjectParts,
  { events, rollbacks, snapshots, volumes }: ProjectServices,
): ProjectService {
  const { config, engine, identity, paths } = parts.host;
  return new ProjectService({
    node: identity.node,
    engine: createProjectEngine(paths.view(config.dockerSocket)),
    containers: engine,
    files: new ManifestFiles(paths.view(paths.projects)),
    records: parts.cluster.records,
    liveness: parts.cluster.liveness,
    operations: parts.cluster.operations,
    events,
    snapshots,
    beginRollback: (ctx, request) => rollbacks.begin(ctx, request),
    restoreVolume: (_ctx, id, name) => parts.trashRequests.restore(id, name),
    renameVolume: (ctx, volume, newName) => volumes.rename(ctx, volume, newName),
  });
}

/** Builds the moves of projects, and serves their routes. Their kind of operation must be given to the runner. */
export function buildProjectMoves(
  ctx: Ctx,
  parts: ProjectParts,
  projects: ProjectService,
  moves: Moves,
): ProjectMoves {
  const { config, paths } = parts.host;
  const { cache, link, liveness, records } = parts.cluster;
  const { node } = projects.deps;
  const engineSocket = paths.view(config.dockerSocket);
  const hostname = records.nodeName(node);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  const client = new EngineClient({ engines, unavailableMs });
  const hosts = new TunneledProjectHosts(ctx, client, node);
  const more = {
    hosts,
    link,
    liveness,
    moves,
    records,
    settleMs: SETTLE_MS,
    syncOnHost: (hostPath: string) => syncOnHost(paths.view, hostPath),
    denyVolumeOnce: (name: string, call: () => Promise<void>) => parts.driver.denyOnce(name, call),
    sharesEngine: config.clusterApi,
  };
  const projectMoves = new ProjectMoves({ ...projects.deps, ...more }, projects.locks);
  projectMoves.serve(ctx, link);
  return projectMoves;
}

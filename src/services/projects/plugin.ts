import path from 'node:path';
import { ApiProxy } from '../../cluster/docker-api/api-proxy.js';
import { Engines } from '../../cluster/engines/engines.js';
import type { Ctx } from '../../context.js';
import { syncOnHost } from '../../lib/host-root.js';
import type { Core } from '../core.js';
import { plugin as movesPlugin } from '../moves/plugin.js';
import type { ServicePlugin } from '../service.js';
import { plugin as snapshotsPlugin } from '../snapshots/plugin.js';
import { projectRoutes } from './admin-routes.js';
import { ManifestFiles } from './manifest-files.js';
import type { ProjectMoveDeps } from './move/plan.js';
import { ProjectMoves } from './move/project-moves.js';
import type { ProjectRequests } from './project-requests.js';
import { ProjectService } from './project-service.js';
import type { SendingDeps } from './sending/deps.js';
import type { ProjectHosts } from './sending/project-hosts.js';
import { TunneledProjectHosts } from './sending/tunneled-hosts.js';

/** Most programs that lack something on their host exit within this time. */
const SETTLE_MS = 5000;

export interface ProjectsApi {
  readonly projects: ProjectRequests;
  readonly sending: SendingDeps;
}

/** Has a directory for each Compose project, with the manifests of its snapshots. */
const MANIFESTS_DIRECTORY = 'projects';

export const plugin: ServicePlugin<ProjectsApi> = {
  files: [MANIFESTS_DIRECTORY],
  start(ctx, core, apiOf) {
    const { config, paths } = core;
    const { rollbacks, snapshots } = apiOf(snapshotsPlugin);
    const deps: ProjectMoveDeps = {
      node: core.node,
      engine: core.engine,
      files: new ManifestFiles(paths.view(path.join(paths.state, MANIFESTS_DIRECTORY))),
      records: core.records,
      liveness: core.liveness,
      operations: core.operations,
      events: core.events,
      snapshots,
      beginRollback: (caller, request) => rollbacks.begin(caller, request),
      restoreVolume: (_caller, id, name) => core.restoreVolume(id, name),
      renameVolume: (caller, volume, newName) => core.volumes.rename(caller, volume, newName),
      hosts: connectHosts(ctx, core),
      link: core.link,
      syncOnHost: (hostPath) => syncOnHost(paths.view, hostPath),
      denyVolumeOnce: core.denyVolumeOnce,
      sharesEngine: config.clusterApi,
      moves: apiOf(movesPlugin),
      settleMs: SETTLE_MS,
    };
    const projects = new ProjectService(deps);
    const projectMoves = new ProjectMoves(deps, projects.locks);
    projectMoves.serve(ctx, core.link);
    return {
      api: { projects, sending: deps },
      kinds: [...projects.kinds, ...projectMoves.kinds],
      routes: projectRoutes({ ctx, projects, projectMoves }),
    };
  },
};

function connectHosts(ctx: Ctx, { cache, config, link, liveness, node, paths, records }: Core): ProjectHosts {
  const engineSocket = paths.view(config.dockerSocket);
  const hostname = records.nodeName(node);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  return new TunneledProjectHosts(ctx, new ApiProxy({ engines, unavailableMs }), node);
}

import path from 'node:path';
import { ApiProxy } from '../../cluster/docker-api/api-proxy.js';
import { Engines } from '../../cluster/engines/engines.js';
import type { Ctx } from '../../context.js';
import type { Core } from '../core.js';
import { importsPlugin } from '../imports/front.js';
import { movesPlugin } from '../moves/front.js';
import type { ServicePlugin } from '../service.js';
import { snapshotsPlugin } from '../snapshots/front.js';
import { projectHostRoutes, projectRoutes, retirementRoutes } from './admin-routes.js';
import { buildProjects } from './build.js';
import { Definitions } from './definition/definitions.js';
import { findComposeOptions } from './definition/compose-options.js';
import { createParser } from './definition/parser.js';
import { createCrashLoops } from './health/crash-loops.js';
import { publishFailedUpdates } from './health/failed-updates.js';
import { HealthWatch } from './health/watch.js';
import { rejectIfOfOtherHost } from './hosts/foreign-volumes.js';
import { Forwarding } from './hosts/forwarding.js';
import { clusterExtension, createProjectRecords } from './hosts/records.js';
import { noteRemoval } from './losses/local-volumes.js';
import { projectMetrics, type WithReports } from './metrics.js';
import { findDefinedMounts } from './definition/writable.js';
import { scanNewPlaces } from './places/new-places.js';
import { createScanner } from './places/scan.js';
import { protectionRoutes, pruneRoutes } from './protection/admin-routes.js';
import { Protections } from './protection/protections.js';
import { ProjectReports } from './reports.js';
import { ProjectSnapshotSchedules } from './snapshots/schedules.js';
import { ProjectTracker } from './tracker.js';
import { ORIGINALS, ProjectStore } from './store.js';
import type { ProjectDeps } from './deps.js';
import { ProjectMoves } from './move/project-moves.js';
import { ProjectService } from './snapshots/project-service.js';
import type { ProjectHosts } from './sending/project-hosts.js';
import { TunneledProjectHosts } from './sending/tunneled-hosts.js';
import { status } from './status.js';
import { Preflight } from './preflight/preflight.js';
import { Retirement } from './move/retirement.js';
import type { Projects } from './projects.js';

/** Most programs that lack something on their host exit within this time. */
const SETTLE_MS = 5000;

/** Has a directory for each Compose project, with its definition and the manifests of its snapshots. */
const PROJECTS_DIRECTORY = 'projects';

export const plugin: ServicePlugin<Projects & WithReports> = {
  status,
  files: [PROJECTS_DIRECTORY],
  volumes: { checkRemoval: rejectIfOfOtherHost },
  // After a purge, an original is the only copy of its data, and only this list says where it is hidden.
  cluster: { ...clusterExtension, keptNames: [ORIGINALS] },
  metrics: [projectMetrics],
  start(ctx, core, apiOf) {
    const { jobs, link, paths, records, userDisk } = core;
    const { rollbacks, snapshots } = apiOf(snapshotsPlugin);
    const moves = apiOf(movesPlugin);
    const imports = apiOf(importsPlugin);
    const store = new ProjectStore(paths.view(path.join(paths.state, PROJECTS_DIRECTORY)));
    userDisk.distrust(() => findDefinedMounts(store));
    const forwarding = new Forwarding(ctx, core);
    const parser = createParser();
    const definitions = new Definitions({ ...core, store, forwarding, parser });
    core.copiedFiles.provide((container) => definitions.copiedFilesOf(container));
    const projectRecords = createProjectRecords(core);
    const scan = createScanner(jobs, userDisk, () =>
      core.pathMounts.all().flatMap(({ named, path }) => [named, path]),
    );
    const tracker = new ProjectTracker(ctx, { ...core, store, definitions, projectRecords, scan });
    const deps: ProjectDeps = {
      ...core,
      store,
      definitions,
      parser,
      tracker,
      reports: new ProjectReports(records, projectRecords),
      crashLoops: createCrashLoops(core),
      hosts: connectHosts(ctx, core),
      forwarding,
      preflight: new Preflight(core),
      snapshots,
      rollbacks,
      localNames: imports.localNames,
      moves,
      settleMs: SETTLE_MS,
    };

    core.volumes.recreations.useComposeOptions((volume) => findComposeOptions(deps, volume));
    const service = new ProjectService(ctx, deps);
    core.events.subscribe((item) => {
      service.updates.onEvent(item);
    });
    const health = new HealthWatch(ctx, deps, projectRecords);
    publishFailedUpdates(ctx, deps, projectRecords);
    scanNewPlaces(ctx, tracker);
    const projectMoves = new ProjectMoves(deps, service.locks);
    projectMoves.serve(ctx, link);
    const protections = new Protections(service, imports);
    const retirement = new Retirement(deps, projectMoves, moves.drains);
    const follow = async () => {
      tracker.check();
      health.resume();
      await tracker.checkPaths();
    };
    return {
      api: { ...buildProjects(deps, service), reports: deps.reports },
      kinds: [...service.kinds, ...projectMoves.kinds, ...protections.kinds, retirement.kind],
      routes: [
        ...forwarding.share(projectRoutes(ctx, deps, service, projectMoves)),
        ...forwarding.share(protectionRoutes(ctx, protections)),
        ...pruneRoutes(ctx, protections),
        ...retirementRoutes(ctx, retirement),
        ...projectHostRoutes(ctx, deps),
      ],
      schedules: [new ProjectSnapshotSchedules(service)],
      tasks: [
        { name: 'projects', pace: 'repairs', run: follow },
        { name: 'projectSnapshots', pace: 'searches', run: (limited) => service.problems.renew(limited) },
      ],
      onDockerEvent(item) {
        service.updates.onEvent(item);
        service.problems.onEvent(item);
        tracker.onEvent(item);
        health.onEvent(item);
        noteRemoval(ctx, tracker, service.locks, item).catch((err: unknown) => {
          ctx.log.warn({ err }, 'cannot note the removal of a local volume');
        });
      },
    };
  },
};

function connectHosts(
  ctx: Ctx,
  { cache, config, link, liveness, node, paths, records, userDisk: disk }: Core,
): ProjectHosts {
  const engineSocket = paths.view(config.dockerSocket);
  const hostname = records.nodeName(node);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  return new TunneledProjectHosts(ctx, { proxy: new ApiProxy({ engines, unavailableMs }), disk, link });
}

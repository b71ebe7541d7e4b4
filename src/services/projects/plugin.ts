import path from 'node:path';
import { ApiProxy } from '../../cluster/docker-api/api-proxy.js';
import { Engines } from '../../cluster/engines/engines.js';
import type { Ctx } from '../../context.js';
import { hasCode } from '../../errors.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import type { Core } from '../core.js';
import { importsPlugin } from '../imports/front.js';
import { plugin as movesPlugin } from '../moves/plugin.js';
import type { ServicePlugin } from '../service.js';
import { plugin as snapshotsPlugin } from '../snapshots/plugin.js';
import { keyOf, requireVolume } from '../../volumes/lookup.js';
import { runningController } from '../snapshots/hosts.js';
import { checkRoutineSpaceRoute } from '../snapshots/routes.js';
import { projectHostRoutes, projectRoutes, retirementRoutes } from './admin-routes.js';
import { Definitions } from './definition/definitions.js';
import type { HostDisk, UserDisk } from '../../dataplane/user-files/disk.js';
import { createParser } from './definition/parser.js';
import type { ReadFiles, ReadRequest } from './definition/reader.js';
import { Forwarding } from './hosts/forwarding.js';
import { clusterExtension, createProjectRecords } from './hosts/records.js';
import { deploymentShape } from './model/deployment.js';
import { projectMetrics } from './metrics.js';
import { findDefinedMounts } from './definition/writable.js';
import { createScanner } from './places/scan.js';
import { protectionRoutes } from './protection/admin-routes.js';
import { Protections } from './protection/protections.js';
import { ProjectReports } from './reports.js';
import { ProjectSnapshotSchedules } from './snapshot-schedules.js';
import { ProjectTracker } from './tracker.js';
import { ProjectStore } from './store.js';
import type { ProjectMoveDeps } from './move/plan.js';
import { ProjectMoves } from './move/project-moves.js';
import { ProjectService } from './project-service.js';
import type { SendingDeps } from './sending/deps.js';
import type { ProjectHosts } from './sending/project-hosts.js';
import { TunneledProjectHosts } from './sending/tunneled-hosts.js';
import { status } from './status.js';
import { Preflight } from './preflight/preflight.js';
import { Retirement } from './move/retirement.js';

/** Most programs that lack something on their host exit within this time. */
const SETTLE_MS = 5000;

export interface ProjectsApi {
  readonly projects: ProjectService;
  readonly sending: SendingDeps;
  readonly preflight: Preflight;
  readonly retirement: Retirement;
  readonly definitions: Definitions;
  readonly disk: UserDisk;
  readonly tracker: ProjectTracker;
  readonly reports: ProjectReports;
  readonly forwarding: Forwarding;
}

/** Has a directory for each Compose project, with its definition and the manifests of its snapshots. */
const PROJECTS_DIRECTORY = 'projects';

export const plugin: ServicePlugin<ProjectsApi> = {
  status,
  files: [PROJECTS_DIRECTORY],
  cluster: clusterExtension,
  metrics: [projectMetrics],
  start(ctx, core, apiOf) {
    const { config, engine, link, node, paths, records } = core;
    const { rollbacks, snapshots } = apiOf(snapshotsPlugin);
    const files = new ProjectStore(paths.view(path.join(paths.state, PROJECTS_DIRECTORY)));
    const sharesEngine = config.clusterApi;
    const forwarding = new Forwarding(ctx, { link, node, records, sharesEngine });
    const disk = core.userDisk;
    disk.distrust(() => findDefinedMounts(files));
    const readOn = (caller: Ctx, home: string, request: ReadRequest) =>
      readOnOtherHost(caller, core, forwarding, { home, request });
    const definitions = new Definitions({
      engine,
      files,
      node,
      records,
      disk,
      parser: createParser(),
      readOn,
    });
    const projectRecords = createProjectRecords({ node, state: core.ownState, cache: core.cache });
    const reports = new ProjectReports({ records, projectRecords });
    const tracker = new ProjectTracker(ctx, {
      engine,
      files,
      node,
      records,
      definitions,
      projectRecords,
      disk,
      scan: createScanner(core.jobs, disk),
      sharesEngine,
    });
    const hosts = connectHosts(ctx, core, disk);
    const preflight = new Preflight(core, hosts);
    const deps: ProjectMoveDeps = {
      node,
      engine,
      files,
      definitions,
      tracker,
      records,
      liveness: core.liveness,
      operations: core.operations,
      events: core.events,
      snapshots,
      beginRollback: (caller, request) => rollbacks.begin(caller, request),
      restoreVolume: (_caller, id, name) => core.restoreVolume(id, name),
      renameVolume: (caller, volume, newName) => core.volumes.rename(caller, volume, newName),
      hosts,
      preflight,
      link,
      denyVolumeOnce: core.denyVolumeOnce,
      sharesEngine,
      notifications: core.notifications,
      moves: apiOf(movesPlugin),
      extensions: reports.extensions,
      settleMs: SETTLE_MS,
    };
    const projects = new ProjectService(deps);
    const projectMoves = new ProjectMoves(deps, projects.locks);
    projectMoves.serve(ctx, link);
    const protections = new Protections(core, projects, reports, apiOf(importsPlugin), deps.moves);
    const retirement = new Retirement(core, projectMoves, apiOf(movesPlugin).drains, reports);
    const inspection = {
      engine,
      files,
      hosts: deps.hosts,
      node,
      records,
      sharesEngine,
      tracker,
      projectRecords,
      reports,
    };
    const checkRoutineSpace = async (caller: Ctx, name: string) => {
      const volume = await requireVolume(caller, core, { name });
      await link.request(caller, runningController(core, volume), checkRoutineSpaceRoute, keyOf(volume));
    };
    const follow = async () => {
      tracker.check();
      await tracker.checkPaths();
    };
    return {
      api: {
        projects,
        sending: deps,
        preflight,
        retirement,
        definitions,
        disk,
        tracker,
        reports,
        forwarding,
      },
      kinds: [...projects.kinds, ...projectMoves.kinds, ...protections.kinds, retirement.kind],
      routes: [
        ...forwarding.share(projectRoutes({ ctx, projects, projectMoves, definitions, disk, inspection })),
        ...forwarding.share(protectionRoutes(ctx, protections)),
        ...retirementRoutes(ctx, retirement),
        ...projectHostRoutes({ ctx, forwarding, inspection }),
      ],
      schedules: [new ProjectSnapshotSchedules({ projects, tracker, checkRoutineSpace })],
      tasks: [{ name: 'projects', pace: 'repairs', run: follow }],
      onDockerEvent(item) {
        tracker.onEvent(item);
      },
    };
  },
};

const readFilesShape = deploymentShape.pick({ source: true, files: true, contents: true });

/** Returns null if that host may not be asked, or is known to be down. */
async function readOnOtherHost(
  ctx: Ctx,
  { config, liveness, records }: Core,
  forwarding: Forwarding,
  { home, request }: { readonly home: string; readonly request: ReadRequest },
): Promise<ReadFiles | null> {
  if (!config.clusterApi || !records.isOfCluster(home) || isUnavailable(liveness, home)) return null;
  try {
    return readFilesShape.parse(
      await forwarding.call(ctx, home, { method: 'POST', path: '/v1/projects/read-files' }, request),
    );
  } catch (reason) {
    // Its setting CLUSTER_API is off now.
    if (hasCode(reason, 'invalid_argument')) return null;
    throw reason;
  }
}

function connectHosts(
  ctx: Ctx,
  { cache, config, link, liveness, node, paths, records }: Core,
  disk: HostDisk,
): ProjectHosts {
  const engineSocket = paths.view(config.dockerSocket);
  const hostname = records.nodeName(node);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  return new TunneledProjectHosts(ctx, { proxy: new ApiProxy({ engines, unavailableMs }), disk, link });
}

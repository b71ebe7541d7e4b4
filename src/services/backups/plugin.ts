import path from 'node:path';
import { settingOf } from '../../config/config.js';
import type { Ctx } from '../../context.js';
import { backupHealthOfAll } from './backup-health.js';
import { createProjectExtension } from './projects/extension.js';
import { sysctlWriter } from './projects/rehearsal-network.js';
import { RehearsalSchedules } from './projects/rehearsal-schedules.js';
import { Rehearsals } from './projects/rehearsal.js';
import { createProjectSummaries } from './projects/summaries.js';
import type { Core } from '../core.js';
import { plugin as projectsPlugin } from '../projects/plugin.js';
import type { ServicePlugin } from '../service.js';
import { plugin as snapshotsPlugin } from '../snapshots/plugin.js';
import {
  backupPlanRoutes,
  backupRunRoutes,
  backupWatchRoutes,
  projectBackupRoutes,
  repositoryRoutes,
  restoreRoutes,
} from './admin-routes.js';
import { startMaking } from './making/build.js';
import { UPLOADS_DIRECTORY } from './making/open-uploads.js';
import { backupMetrics, type BackupsHealth } from './metrics.js';
import { createCatalog } from './repositories/catalog.js';
import { createRepositories, type Repositories } from './repositories/repositories.js';
import { RepositoryService } from './repositories/repository-service.js';
import { AllowedRepositories } from './restic/allowed-repositories.js';
import { buildRestic } from './restic/build.js';
import { ProjectRestores } from './restore/project/project-restores.js';
import { Restores } from './restore/restores.js';
import { maxHoldSetting } from './settings.js';
import { buildBackupWatch } from './watch/build.js';
import { volumeExtension } from './volume-extension.js';
import { clusterExtension } from './records.js';
import { status } from './status.js';

/** Lists the URLs of the repositories that root on this host has named. */
const ALLOWED_FILE = 'allowed-repositories';
/** Most programs that cannot use their data exit within this time. */
const SETTLE_MS = 5000;

export const plugin: ServicePlugin<BackupsHealth> = {
  status,
  files: [ALLOWED_FILE, UPLOADS_DIRECTORY],
  volumes: volumeExtension,
  cluster: clusterExtension,
  metrics: [backupMetrics],
  start(ctx, core, apiOf) {
    const { cache, config, duplicate, events, jobs, link, node, operations, paths, pools, records, state } =
      core;
    const { extensions, notifications, populator } = core;
    const { privateSnapshots, snapshots } = apiOf(snapshotsPlugin);
    const {
      definitions,
      disk,
      forwarding,
      projects,
      reports: projectReports,
      tracker,
    } = apiOf(projectsPlugin);
    const { files } = projects.deps;
    const summaries = createProjectSummaries({ node, state: core.ownState, cache });
    const repositories = createRepositories(state, cache);
    const allowed = openAllowedRepositories(ctx, core, repositories);
    const rejectUnlessAllowed = async (name: string) =>
      allowed.rejectForHostFiles(records.nodeName(node), await repositories.get(ctx, name || undefined));
    projectReports.extensions.push(createProjectExtension({ records, summaries, rejectUnlessAllowed }));
    const { restic, setup } = buildRestic(ctx, {
      node,
      cluster: core.clusterId,
      jobs,
      directories: allowed,
      paths,
      link,
      hostName: () => records.nodeName(node),
    });
    const catalog = createCatalog(ctx, { node, link, restic, repositories });
    const repositoryService = new RepositoryService({
      node,
      state,
      cache,
      records,
      repositories,
      setup,
      allowed,
      events,
    });
    const watch = buildBackupWatch({
      node,
      notifications,
      records,
      operations,
      events,
      pools,
      populator,
      repositories,
      restic,
    });
    const { integrity, reports, verifications } = watch;
    const making = startMaking(ctx, {
      node,
      duplicate,
      state,
      records,
      extensions,
      liveness: core.liveness,
      link,
      operations,
      paths,
      pools,
      engine: core.engine,
      restic,
      repositories,
      allowed,
      integrity,
      reports,
      notifications,
      snapshots,
      privateSnapshots,
      files,
      definitions,
      disk,
      tracker,
      projectReports,
      summaries,
      sharesEngine: config.clusterApi,
      dataDirectory: config.dataDirectory,
      maxHoldMs: settingOf(config, maxHoldSetting),
    });
    const restoreDeps = {
      node,
      records,
      link,
      operations,
      pools,
      extensions,
      defaults: core.defaults,
      trash: core.trash,
      service: core.volumes,
      engine: core.engine,
      jobs,
      populator,
      users: core.users,
      restic,
      repositories,
      reports,
      notifications,
      tracker,
      files,
      disk: core.userDisk,
      preflight: apiOf(projectsPlugin).preflight,
    };
    const restores = new Restores(restoreDeps);
    const projectRestores = new ProjectRestores(restoreDeps, restores);
    const rehearsals = new Rehearsals({
      node,
      records,
      operations,
      pools,
      populator,
      defaults: core.defaults,
      engine: core.engine,
      jobs,
      setSysctl: sysctlWriter(paths.view),
      files,
      tracker,
      repositories,
      allowed,
      restic,
      summaries,
      reports,
      settleMs: SETTLE_MS,
    });
    const rehearsalSchedules = new RehearsalSchedules({
      records,
      operations,
      tracker,
      summaries,
      rehearsals,
    });
    return {
      api: { health: () => backupHealthOfAll(records) },
      kinds: [...making.kinds, ...restores.kinds, projectRestores.kind, verifications.kind, rehearsals.kind],
      routes: [
        ...backupRunRoutes({ ctx, service: making.service, state, repositories }),
        ...repositoryRoutes({
          ctx,
          service: repositoryService,
          repositories,
          catalog,
          backups: making.service,
        }),
        ...backupWatchRoutes({ ctx, integrity, verifications }),
        ...backupPlanRoutes({ records, summaries, projectReports }),
        ...restoreRoutes(ctx, restoreDeps, restores, projectRestores),
        ...forwarding.share(projectBackupRoutes({ ctx, service: making.service, rehearsals })),
      ],
      schedules: [watch.schedules, making.schedules, making.projectSchedules, rehearsalSchedules],
    };
  },
};

function openAllowedRepositories(
  ctx: Ctx,
  { config, isAlone, paths }: Core,
  repositories: Repositories,
): AllowedRepositories {
  const allowed = new AllowedRepositories(
    paths.view(path.join(paths.state, ALLOWED_FILE)),
    config.clusterApi,
  );
  // The list may be missing. On a single host, nobody else can have written the records.
  const ownUrls = isAlone ? repositories.known().map(({ url }) => url) : [];
  allowed.initialize(ownUrls).catch((err: unknown) => {
    ctx.log.warn({ err }, 'cannot create the list of allowed repositories');
  });
  return allowed;
}

import path from 'node:path';
import { settingOf } from '../../config/config.js';
import type { Ctx } from '../../context.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { backupHealthOfAll } from './backup-health.js';
import { createProjectExtension } from './projects/extension.js';
import { copiesPlugin } from '../copies/front.js';
import { cloneRoutes } from './projects/clone-routes.js';
import { backupCloneKind } from './projects/clones.js';
import { Rehearsals } from './projects/rehearsal.js';
import { ProjectSummaries } from './projects/summaries.js';
import type { Core } from '../core.js';
import { projectsPlugin } from '../projects/front.js';
import type { ApiOf, ServicePlugin } from '../service.js';
import { snapshotsPlugin } from '../snapshots/front.js';
import {
  backupPlanRoutes,
  backupRunRoutes,
  backupWatchRoutes,
  projectBackupRoutes,
  repositoryRoutes,
  restoreRoutes,
} from './admin-routes.js';
import type { BackupDeps } from './deps.js';
import { startMaking } from './making/build.js';
import { UPLOADS_DIRECTORY } from './making/open-uploads.js';
import { backupMetrics, type BackupsHealth, projectBackupMetrics } from './metrics.js';
import { listPlans } from './plan-list.js';
import { createCatalog } from './repositories/catalog.js';
import { serveReach } from './repositories/reach.js';
import { createRepositories, type Repositories } from './repositories/repositories.js';
import { RepositoryService } from './repositories/repository-service.js';
import { AllowedRepositories } from './restic/allowed-repositories.js';
import { buildRestic } from './restic/build.js';
import { ProjectRestores } from './restore/project/project-restores.js';
import { Restores } from './restore/restores.js';
import { maxHoldSetting } from './settings.js';
import { volumeExtension } from './volume-extension.js';
import { clusterExtension } from './cluster-extension.js';
import { SavedFiles } from './making/saved-files.js';
import { Integrity } from './repositories/integrity.js';
import { status } from './status.js';
import { LostBackups } from './watch/lost-backups.js';
import { ProofSchedules } from './watch/proof-schedules.js';
import { Reports } from './watch/reports.js';
import { Verifications } from './watch/verification.js';

/** Lists the URLs of the repositories that root on this host has named. */
const ALLOWED_FILE = 'allowed-repositories';

export const plugin: ServicePlugin<BackupsHealth> = {
  status,
  files: [ALLOWED_FILE, UPLOADS_DIRECTORY],
  volumes: volumeExtension,
  cluster: clusterExtension,
  metrics: [backupMetrics, projectBackupMetrics],
  start(ctx, core, apiOf) {
    const deps = collectDeps(ctx, core, apiOf);
    const { allowed, integrity, node, records, repositories, summaries } = deps;
    const making = startMaking(ctx, deps);
    const restores = new Restores(deps);
    const projectRestores = new ProjectRestores(deps, restores);
    const verifications = new Verifications(deps);
    const catalog = createCatalog(ctx, deps);
    serveReach(ctx, deps);
    const lostBackups = new LostBackups(deps, catalog);
    const rehearsals = new Rehearsals(deps);
    const rejectUnlessAllowed = async (name: string) =>
      allowed.rejectForHostFiles(records.nodeName(node), await repositories.get(ctx, name || undefined));
    const projectRoutes = projectBackupRoutes(ctx, making.service, rehearsals);
    deps.projects.extend({
      ...createProjectExtension({ records, summaries, rejectUnlessAllowed }),
      beginFirstBackup: (...request) => making.schedules.beginFirst(...request),
      routes: projectRoutes,
      lockingKind: projectRestores.kind.name,
    });
    return {
      api: {
        health: () => backupHealthOfAll(records),
        projectPlans: () => listPlans(deps, new Date()).projects,
      },
      kinds: [
        ...making.kinds,
        ...restores.kinds,
        projectRestores.kind,
        verifications.kind,
        rehearsals.kind,
        backupCloneKind(deps),
      ],
      routes: [
        ...backupRunRoutes(ctx, deps, making.service),
        ...repositoryRoutes({
          ctx,
          service: new RepositoryService(deps),
          repositories,
          catalog,
          backups: making.service,
        }),
        ...backupWatchRoutes(ctx, integrity, verifications, lostBackups),
        ...backupPlanRoutes(ctx, deps),
        ...restoreRoutes(ctx, deps, restores, projectRestores),
        ...cloneRoutes(ctx, deps),
        ...projectRoutes,
      ],
      schedules: [new ProofSchedules(deps, verifications, rehearsals), making.schedules, lostBackups],
    };
  },
};

function collectDeps(ctx: Ctx, core: Core, apiOf: ApiOf): BackupDeps {
  const { privateSnapshots, snapshots } = apiOf(snapshotsPlugin);
  const repositories = createRepositories(core.state, core.cache);
  const allowed = openAllowedRepositories(ctx, core, repositories);
  const { restic, setup } = buildRestic(ctx, {
    ...core,
    cluster: core.clusterId,
    directories: allowed,
    hostName: () => core.records.nodeName(core.node),
  });
  const reports = new Reports(core);
  return {
    ...core,
    projects: apiOf(projectsPlugin),
    snapshots,
    privateSnapshots,
    restic,
    setup,
    repositories,
    allowed,
    integrity: new Integrity({ restic, repositories, reports }),
    savedFiles: new SavedFiles(),
    containerLocks: new KeyedMutex(),
    reports,
    summaries: new ProjectSummaries(core),
    maxHoldMs: settingOf(core.config, maxHoldSetting),
    copies: apiOf(copiesPlugin),
  };
}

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

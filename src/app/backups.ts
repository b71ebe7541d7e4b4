/** Connects restic and the repositories, on which backups and restores build. */
import type { RepositoryRouteDeps } from '../admin/routes/repositories.js';
import { type Catalog, createCatalog } from '../services/backups/repositories/catalog.js';
import { createRepositories, type Repositories } from '../services/backups/repositories/repositories.js';
import { RepositoryService } from '../services/backups/repositories/repository-service.js';
import { AllowedRepositories } from '../services/backups/restic/allowed-repositories.js';
import { buildRestic } from '../services/backups/restic/build.js';
import type { Restic } from '../services/backups/restic/restic.js';
import type { Ctx } from '../context.js';
import type { OwnEvents } from '../docker/own-events.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';

/** What the start has opened for backups. */
export interface BackupParts {
  readonly host: Host;
  readonly cluster: ClusterState;
}

/** The way to the repositories. */
export interface Backups {
  readonly restic: Restic;
  readonly repositories: Repositories;
  readonly allowed: AllowedRepositories;
  readonly catalog: Catalog;
  readonly repositoryRoutes: RepositoryRouteDeps;
}

/** Builds them. `ctx` lives as long as the process. */
export function buildBackups(ctx: Ctx, { cluster, host }: BackupParts, events: OwnEvents): Backups {
  const { cache, link, records, state } = cluster;
  const { node } = host.identity;
  const allowed = new AllowedRepositories(
    host.paths.view(host.paths.allowedRepositories),
    host.config.clusterApi,
  );
  const { restic, setup } = buildRestic(ctx, {
    node,
    cluster: host.identity.cluster,
    jobs: host.jobs,
    directories: allowed,
    paths: host.paths,
    link,
    hostName: () => records.nodeName(node),
  });
  const repositories = createRepositories(state, cache);
  // Earlier versions had no such list. On a single host, nobody else can have written the records.
  const ownUrls = cluster.isAlone ? repositories.known().map(({ url }) => url) : [];
  allowed.initialize(ownUrls).catch((err: unknown) => {
    ctx.log.warn({ err }, 'cannot create the list of allowed repositories');
  });
  const catalog = createCatalog(ctx, { node, link, restic, repositories });
  const service = new RepositoryService({
    node,
    state,
    cache,
    records,
    repositories,
    setup,
    allowed,
    events,
  });
  return {
    restic,
    repositories,
    allowed,
    catalog,
    repositoryRoutes: { ctx, service, repositories, catalog },
  };
}

/** Connects the routes of the admin socket, which `docker openebs` calls, with the parts that answer them. */
import path from 'node:path';
import type { VolumesMessage } from '../admin/messages.js';
import type { AdminRoute } from '../admin/route.js';
import { clusterRoutes } from '../admin/routes/cluster.js';
import { nodeRoutes } from '../admin/routes/nodes.js';
import { notificationRoutes } from '../admin/routes/notifications.js';
import { operationRoutes } from '../admin/routes/operations.js';
import { placementRoutes } from '../admin/routes/placement.js';
import { poolRoutes } from '../admin/routes/pools.js';
import { recordRoutes } from '../admin/routes/records.js';
import { reportRoutes } from '../admin/routes/reports.js';
import { type TrashRequests, trashRoutes } from '../admin/routes/trash.js';
import { type VolumeRouteDeps, volumeRoutes } from '../admin/routes/volumes.js';
import { workloadRoutes } from '../admin/routes/workloads.js';
import { type AdminServer, createAdminServer } from '../admin/server.js';
import type { Clustering } from './background/clustering.js';
import type { Maintenance } from './background/maintenance.js';
import type { NodeRequests } from '../cluster/requests/nodes.js';
import { type Ctx, withDeadline } from '../context.js';
import { VOLUME_ID } from '../dataplane/volume-id.js';
import type { AppError } from '../errors.js';
import { readJournal } from '../registrator/journal-records.js';
import { keys } from '../cluster/state/keys.js';
import type { Volumes } from '../volumes/build.js';
import { forgetVolume } from '../volumes/requests/forgetting.js';
import { updateVolume } from '../volumes/requests/update.js';
import type { VolumeView } from '../volumes/requests/volume-service.js';
import type { ClusterState } from './cluster-state.js';
import type { Host } from './host.js';
import type { Services } from './services.js';
import type { Core } from '../services/core.js';
import { startNotifier } from './notifier.js';
import { clusterViewOf } from './background/cluster-probe.js';

/** The parts that the routes of every plugin need, also of one that only lists its volumes. */
export interface AdminParts {
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly volumes: Volumes;
  readonly maintenance: Maintenance;
}

/** The requests that only a plugin which serves its volumes accepts. */
export interface Serving {
  readonly clustering: Clustering;
  readonly nodeRequests: NodeRequests;
  readonly trashRequests: TrashRequests;
  readonly resize: VolumeRouteDeps['resize'];
  readonly core: Core;
  readonly services: Services;
}

/** Why the plugin only lists its volumes. */
export interface Refusing {
  readonly refusal: AppError;
}

/** Shorter than the time limit of a command, so that its user learns that the engine does not answer. */
const ENGINE_MS = 15_000;

/**
 * Opens the admin socket and the read-only socket in the background. That never delays the start, because
 * volumes work without them.
 */
export function openAdminSocket(ctx: Ctx, parts: AdminParts, mode: Serving | Refusing): AdminServer {
  const { host, cluster, volumes, maintenance } = parts;
  const { paths, shared, build } = host;
  const serving = 'refusal' in mode ? null : mode;
  const view = clusterViewOf(host, cluster, serving?.clustering);
  const reports = reportRoutes({
    health: () => ({ ...build, ...maintenance.health() }),
    cluster: () => view.cluster(ctx),
    nodes: () => view.nodes(ctx),
    volumes: () => listVolumes(volumes.service.inspectAll(), volumes.deps),
    neighbours: async () => (await serving?.clustering.neighbours()) ?? [],
    records: async (prefix) => (await shared.state.range(ctx, prefix === '' ? keys.root : prefix)).entries,
    revision: async () => (await shared.state.range(ctx, keys.teardown)).revision,
    events: (query) => readJournal(ctx, shared.state, query),
    registry: () => maintenance.registry(),
    metrics: () => maintenance.metrics(),
  });
  const routes = serving ? [...reports, ...servingRoutes(ctx, parts, serving)] : reports;
  if (serving) startNotifier(ctx, serving.core, routes, serving.services.plugins);
  const admin = createAdminServer({
    routes,
    refusal: 'refusal' in mode ? mode.refusal : null,
    log: ctx.log,
  });
  admin.serve(ctx, paths.view(path.join(paths.run, 'admin.sock')), {
    socketPath: paths.view(`${paths.run}-read-only.sock`),
    engineSocket: paths.view(host.config.dockerSocket),
    authorizationPlugins: async () =>
      (await host.engine.info(withDeadline(ctx, ENGINE_MS))).authorizationPlugins ?? [],
  });
  return admin;
}

/** The routes that a plugin lacks if it only lists its volumes. */
function servingRoutes(ctx: Ctx, parts: AdminParts, serving: Serving): AdminRoute[] {
  const { host, cluster, volumes, maintenance } = parts;
  const { operations, records } = cluster;
  const { services } = serving;
  return [
    ...volumeRoutes({
      forget: (volume) => forgetVolume(ctx, records, volume),
      adopt: (id, newName) => volumes.deps.adoption.adopt(ctx, id, newName),
      update: (volume, options) => updateVolume(ctx, volumes.deps, volume, options),
      resize: serving.resize,
    }),
    ...trashRoutes(serving.trashRequests),
    ...poolRoutes(ctx, volumes, serving.core.events, () => maintenance.publishNode()),
    ...placementRoutes(volumes.scheduling),
    ...operationRoutes(ctx, operations, records),
    ...recordRoutes(ctx, cluster, records),
    ...workloadRoutes(ctx, host.shared.state, volumes.deps),
    ...notificationRoutes(ctx, serving.core.notifications),
    ...nodeRoutes(serving.nodeRequests),
    ...clusterRoutes(serving.clustering.requests),
    ...services.routes,
  ];
}

/**
 * Does not measure the volumes in a remote pool: that takes long for each volume, and the pool may be
 * unavailable.
 */
async function listVolumes(
  volumes: readonly VolumeView[],
  { pools }: Volumes['deps'],
): Promise<VolumesMessage> {
  const found = volumes.map(async (volume) => {
    const { id = '', pool } = volume.status;
    // The pool refuses an ID that the plugin has not created, and one such record must not fail the list.
    const used =
      !VOLUME_ID.test(id) || pool === undefined || pools.of(pool).isRemote
        ? null
        : await pools.of(pool).allocatedBytes({ pool, volumeId: id });
    return { ...volume, allocatedBytes: used };
  });
  return { volumes: await Promise.all(found) };
}

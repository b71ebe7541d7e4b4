/** Asks the plugin for all that `status` and the dashboard draw their findings from. */
import type { AdminClient } from '../clients.js';
import type { Documents } from './finding.js';

/**
 * Reads the documents. Leaves out those that need etcd if it does not answer.
 * @param askedCeph the state of the Ceph pools, if the caller has asked for it already
 * @param askedProjects the same for the problems of projects
 * @throws Failure if the plugin does not answer
 */
export async function readDocuments(
  admin: AdminClient,
  askedCeph = readCeph(admin),
  askedProjects = readProjectProblems(admin),
): Promise<Documents> {
  const [health, cluster, nodes, volumes, ceph, pools, projects] = await Promise.all([
    admin.get('/v1/health'),
    admin.get('/v1/cluster'),
    admin.get('/v1/nodes'),
    admin.get('/v1/volumes'),
    askedCeph,
    admin.get('/v1/pools/problems').catch(() => undefined),
    askedProjects,
  ]);
  const { usable } = cluster.etcd;
  const [earlyDeletions, failovers, operations, notifications] = await Promise.all([
    admin.get('/v1/trash/early-deletions').catch(() => undefined),
    admin.get('/v1/failovers').catch(() => undefined),
    usable ? admin.get('/v1/operations').catch(() => undefined) : undefined,
    usable ? admin.get('/v1/notifications').catch(() => undefined) : undefined,
  ]);
  return {
    health,
    cluster,
    nodes,
    volumes,
    ceph,
    pools,
    projects,
    earlyDeletions,
    failovers,
    operations,
    notifications,
  };
}

/** Lets the plugin check the snapshots of its projects. Never rejects. */
export function readProjectProblems(admin: AdminClient): Promise<Documents['projects']> {
  return admin.get('/v1/project-problems').catch(() => undefined);
}

/** Lets each host ask Ceph, which can take 20 s. Never rejects. */
export function readCeph(admin: AdminClient): Promise<Documents['ceph']> {
  return admin.get('/v1/pools/ceph').catch(() => undefined);
}

/** Asks the plugin for all that `status` and the dashboard draw their findings from. */
import type {
  EarlyDeletionsMessage,
  FailoversMessage,
  NotificationsMessage,
  OperationsMessage,
} from '../../admin/messages.js';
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
    admin.get<Documents['health']>('/v1/health'),
    admin.get<Documents['cluster']>('/v1/cluster'),
    admin.get<Documents['nodes']>('/v1/nodes'),
    admin.get<Documents['volumes']>('/v1/volumes'),
    askedCeph,
    admin.get<Documents['pools']>('/v1/pools/problems').catch(() => undefined),
    askedProjects,
  ]);
  const fromEtcd = async <Message>(path: string) =>
    cluster.etcd.usable ? admin.get<Message>(path).catch(() => undefined) : undefined;
  const [earlyDeletions, failovers, operations, notifications] = await Promise.all([
    admin.get<EarlyDeletionsMessage>('/v1/trash/early-deletions').catch(() => undefined),
    admin.get<FailoversMessage>('/v1/failovers').catch(() => undefined),
    fromEtcd<OperationsMessage>('/v1/operations'),
    fromEtcd<NotificationsMessage>('/v1/notifications'),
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
  return admin.get<Documents['projects']>('/v1/project-problems').catch(() => undefined);
}

/** Lets each host ask Ceph, which can take 20 s. Never rejects. */
export function readCeph(admin: AdminClient): Promise<Documents['ceph']> {
  return admin.get<Documents['ceph']>('/v1/pools/ceph').catch(() => undefined);
}

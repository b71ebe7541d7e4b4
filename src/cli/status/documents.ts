/** Reads everything from the plugin that `status` and the dashboard need for their findings. */
import { type AdminClient, getIfAnswered } from '../clients.js';
import { type ServiceViews, taskNamesOf } from '../service-views.js';
import type { Documents, ReadSlow, Status } from './finding.js';

/** @throws Failure if the plugin does not answer */
export async function readStatus(
  admin: AdminClient,
  services: readonly ServiceViews[],
  readSlow: ReadSlow = (path) => getIfAnswered(admin, path),
): Promise<Status> {
  const reading = readDocuments(admin, readSlow);
  const asked = services.flatMap(
    (service) => service.readStatus?.({ admin, readSlow, documents: reading }) ?? [],
  );
  const [documents, parts] = await Promise.all([reading, Promise.all(asked)]);
  return { ...documents, parts, taskNames: taskNamesOf(services) };
}

/** Leaves out the documents that need etcd if it does not answer. */
async function readDocuments(admin: AdminClient, readSlow: ReadSlow): Promise<Documents> {
  const [health, cluster, nodes, volumes, ceph, pools] = await Promise.all([
    admin.get('/v1/health'),
    admin.get('/v1/cluster'),
    admin.get('/v1/nodes'),
    admin.get('/v1/volumes'),
    readSlow('/v1/pools/ceph'),
    getIfAnswered(admin, '/v1/pools/problems'),
  ]);
  const [earlyDeletions, operations] = await Promise.all([
    getIfAnswered(admin, '/v1/trash/early-deletions'),
    cluster.etcd.usable ? getIfAnswered(admin, '/v1/operations') : undefined,
  ]);
  return { health, cluster, nodes, volumes, ceph, pools, earlyDeletions, operations };
}

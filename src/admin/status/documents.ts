/**
 * Reads everything from the plugin that `status`, the dashboard and notifications need for their findings.
 */
import { keepRecent } from '../../lib/shared-calls.js';
import { type AdminClient, getIfAnswered, type PlainPath } from '../client.js';
import type { AnswerOf } from '../contract.js';
import type { Documents, ReadSlow, ServiceStatus, Status } from './finding.js';

/** The part of a service that the command or the plugin has loaded. */
export interface HasStatus {
  readonly status?: ServiceStatus;
}

/** Joins the `taskNames` of all services. */
export function taskNamesOf(services: readonly HasStatus[]): Readonly<Record<string, string>> {
  return Object.fromEntries(services.flatMap(({ status }) => Object.entries(status?.taskNames ?? {})));
}

/** Returns a `ReadSlow` that repeats each request only after this time. */
export function createSlowReader(admin: AdminClient, everyMs: number): ReadSlow {
  const readers = new Map<PlainPath, () => Promise<unknown>>();
  return <Path extends PlainPath>(path: Path) => {
    const read = readers.get(path) ?? keepRecent(() => getIfAnswered(admin, path), everyMs);
    readers.set(path, read);
    // The cast: each reader asks for its own path.
    return read() as Promise<AnswerOf<'GET', Path> | undefined>;
  };
}

/** Rejects if the plugin does not answer. */
export async function readStatus(
  admin: AdminClient,
  services: readonly HasStatus[],
  readSlow: ReadSlow = (path) => getIfAnswered(admin, path),
): Promise<Status> {
  const reading = readDocuments(admin, readSlow);
  const asked = services.flatMap(
    (service) => service.status?.read?.({ admin, readSlow, documents: reading }) ?? [],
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
  const [earlyDeletions, operations, workloads, notifications, unreadable] = await Promise.all([
    getIfAnswered(admin, '/v1/trash/early-deletions'),
    cluster.etcd.usable ? getIfAnswered(admin, '/v1/operations') : undefined,
    cluster.etcd.usable ? getIfAnswered(admin, '/v1/applications') : undefined,
    cluster.etcd.usable ? getIfAnswered(admin, '/v1/notifications') : undefined,
    cluster.etcd.usable ? readSlow('/v1/unreadable-records') : undefined,
  ]);
  return {
    health,
    cluster,
    nodes,
    volumes,
    ceph,
    pools,
    earlyDeletions,
    operations,
    workloads,
    notifications,
    unreadable,
  };
}

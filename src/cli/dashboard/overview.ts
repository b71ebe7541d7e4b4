/** Joins the answers of the plugin into the overview. Its problems are those of `status`. */
import type { AnswerOf } from '../../admin/contract.js';
import type { NodeMessage, VolumeMessage } from '../../admin/messages.js';
import type { NameOf } from '../../lib/host-names.js';
import type { FailoverView } from '../../services/failover/view.js';
import type { AdminClient } from '../clients.js';
import { namesOfNodes, shownState, stateOf } from '../nodes.js';
import { detailsOf } from '../operations.js';
import { standbyOf } from '../../services/failover/cli/standbys.js';
import { spaceOf } from '../status/ceph-findings.js';
import { findingsOf } from '../status/cluster-findings.js';
import { readCeph, readDocuments, readProjectProblems } from '../status/documents.js';
import type { Documents } from '../status/finding.js';
import type { Fallback, HostView, Overview, ProjectRow, VolumeRow } from './messages.js';
import { keepRecent, shareCalls } from './shared-calls.js';

/** The documents of `status`, and three more. Each of these is missing if the plugin could not give it. */
interface Sources extends Documents {
  readonly inventory: AnswerOf<'GET', '/v1/inventory'> | undefined;
  readonly repositories: AnswerOf<'GET', '/v1/repositories'> | undefined;
  readonly trash: AnswerOf<'GET', '/v1/trash'> | undefined;
}

type Inventory = AnswerOf<'GET', '/v1/inventory'>['hosts'][number];
type Container = Inventory['containers'][number];

/** Each check of Ceph starts programs on all hosts, and takes long while Ceph is unreachable. */
const CEPH_EVERY_MS = 15_000;
/** Each check lists the snapshots of volumes, also in Ceph. */
const PROJECTS_EVERY_MS = 15_000;
/** The loopback addresses, and Docker's default bridge. */
const ON_EACH_HOST = /^(localhost$|::1$|127\.|172\.17\.)/i;

/** Returns a function that reads the overview. That rejects with a Failure if the plugin does not answer. */
export function createOverviewReader(admin: AdminClient): () => Promise<Overview> {
  const recentCeph = keepRecent(() => readCeph(admin), CEPH_EVERY_MS);
  const recentProjects = keepRecent(() => readProjectProblems(admin), PROJECTS_EVERY_MS);
  return shareCalls(async () => {
    const documents = await readDocuments(admin, recentCeph(), recentProjects());
    const { usable } = documents.cluster.etcd;
    const [trash, inventory, repositories] = await Promise.all([
      admin.get('/v1/trash').catch(() => undefined),
      usable ? admin.get('/v1/inventory').catch(() => undefined) : undefined,
      usable ? admin.get('/v1/repositories').catch(() => undefined) : undefined,
    ]);
    return overviewOf({ ...documents, trash, inventory, repositories });
  });
}

function overviewOf(sources: Sources): Overview {
  const { ceph, health, inventory, nodes, operations, trash } = sources;
  const nameOf = namesOfNodes(nodes.nodes);
  return {
    nowMs: Date.now(),
    version: health.version,
    findings: findingsOf(sources),
    hosts: nodes.nodes.map((node) => hostOf(node, nameOf(node.id), inventory)).sort(byName),
    cephPools: (ceph?.pools ?? []).map((pool) => ({ name: pool.name, ...spaceOf(pool) })),
    volumes: volumesOf(sources).sort(byName),
    trash: trash?.volumes ?? [],
    projects: projectsOf(sources, nameOf),
    operations: operations?.operations.map((one) => ({ ...one, details: detailsOf(one) })) ?? null,
  };
}

const collator = new Intl.Collator('en', { numeric: true });

function byName(one: { readonly name: string }, other: { readonly name: string }): number {
  return collator.compare(one.name, other.name);
}

function hostOf(node: NodeMessage, name: string, inventory: Sources['inventory']): HostView {
  const reported = inventory?.hosts.find((one) => one.node === node.id);
  return {
    id: node.id,
    name,
    isSelf: node.self,
    isWell: shownState(node) === 'alive',
    state: stateOf(node),
    pools: Object.entries(node.pools).map(([pool, { sizeBytes, freeBytes }]) => ({
      name: pool,
      sizeBytes,
      freeBytes,
    })),
    localVolumes: reported?.localVolumes.map((volume) => volume.name) ?? null,
  };
}

function volumesOf({ inventory, nodes, repositories, volumes }: Sources): VolumeRow[] {
  const users = new Map<string, Container[]>();
  for (const container of inventory?.hosts.flatMap((host) => host.containers) ?? [])
    for (const volume of container.volumes) users.set(volume, [...(users.get(volume) ?? []), container]);
  return volumes.volumes.map(({ name, createdAt, status }) => {
    const containers = users.get(name) ?? [];
    return {
      name,
      createdAt,
      status,
      fallback: fallbackOf(
        status,
        repositories,
        nodes.nodes.find(({ id }) => id === status.node),
      ),
      containers: containers.map((container) => container.name),
      projects: projectNamesOf(containers),
    };
  });
}

/** Says what is left of a volume if its pool is lost. */
export function fallbackOf(
  { backupProblems = [], lastBackupAt, lastBackupIn }: VolumeMessage['status'],
  known: Sources['repositories'],
  storing: Pick<NodeMessage, 'address' | 'hostname'> | undefined,
): Fallback {
  if (lastBackupAt === undefined) return 'none';
  const repository = known?.repositories.find(({ name }) => name === lastBackupIn);
  if (!repository || backupProblems.some(({ kind }) => kind === 'verification failed' || kind === 'damaged'))
    return 'unreliable';
  return repository.kind === 'directory' || isOwnServer(serverOf(repository.url), storing)
    ? 'nearby'
    : 'server';
}

function isOwnServer(server: string, host: Pick<NodeMessage, 'address' | 'hostname'> | undefined): boolean {
  const withoutDomain = (name = '') => name.toLowerCase().split('.')[0];
  return (
    ON_EACH_HOST.test(server) ||
    server === host?.address ||
    withoutDomain(server) === withoutDomain(host?.hostname)
  );
}

/** Returns the name or address in a URL of restic, such as `s3:https://host/bucket` or `sftp:user@host:/path`. */
function serverOf(url: string): string {
  const [, ipv6, name = ''] = /^\w+:(?:(?:https?:)?\/\/)?(?:[^@/]*@)?(?:\[(.*?)\]|([^:/]*))/.exec(url) ?? [];
  return ipv6 ?? name;
}

function projectNamesOf(containers: readonly Container[]): string[] {
  return [...new Set(containers.flatMap(({ project }) => project ?? []))];
}

function projectsOf({ inventory, failovers }: Sources, nameOf: NameOf): ProjectRow[] | null {
  if (!inventory) return null;
  return inventory.hosts
    .flatMap((reported) => {
      const host = nameOf(reported.node);
      return projectsOfHost(host, reported, failovers?.failovers.filter((one) => one.host === host) ?? []);
    })
    .sort(byName);
}

function projectsOfHost(
  host: string,
  { containers, localVolumes }: Inventory,
  failovers: readonly FailoverView[],
): ProjectRow[] {
  const rowOf = (kind: ProjectRow['kind'], name: string, standby: string | null): ProjectRow => {
    const members = containers.filter((one) => (kind === 'project' ? one.project : one.name) === name);
    const volumes = [...new Set(members.flatMap((member) => member.volumes))].sort();
    const hasLocalVolume = kind === 'project' && localVolumes.some(({ project }) => project === name);
    return { name, kind, host, containers: members.length, volumes, hasLocalVolume, standby };
  };
  const others = projectNamesOf(containers).filter(
    (name) => !failovers.some((one) => one.kind === 'project' && one.name === name),
  );
  return [
    ...failovers.map((one) => rowOf(one.kind, one.name, standbyOf(one))),
    ...others.map((name) => rowOf('project', name, null)),
  ];
}

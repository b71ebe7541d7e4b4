/** What `status` reads, and what it finds there. */
import type { AnswerOf } from '../contract.js';
import type {
  ClusterMessage,
  HealthMessage,
  NodesMessage,
  OperationsMessage,
  VolumesMessage,
} from '../messages.js';
import type { AdminClient, PlainPath } from '../client.js';
import type { Finding } from '../../lib/finding.js';

export { about, type Finding, note, wrong } from '../../lib/finding.js';

/** The answers of the plugin from which `status` draws its findings. */
export interface Documents {
  readonly health: HealthMessage;
  readonly cluster: ClusterMessage;
  readonly nodes: NodesMessage;
  readonly volumes: VolumesMessage;
  /** Missing if the plugin only lists volumes. */
  readonly earlyDeletions?: AnswerOf<'GET', '/v1/trash/early-deletions'> | undefined;
  /** Missing if the plugin is older, or only lists volumes. */
  readonly ceph?: AnswerOf<'GET', '/v1/pools/ceph'> | undefined;
  /** Missing if the plugin only lists volumes. */
  readonly pools?: AnswerOf<'GET', '/v1/pools/problems'> | undefined;
  /** Missing if etcd does not answer. */
  readonly operations?: OperationsMessage | undefined;
  /** Missing if etcd does not answer. */
  readonly workloads?: AnswerOf<'GET', '/v1/applications'> | undefined;
  /** Missing if etcd does not answer. */
  readonly notifications?: AnswerOf<'GET', '/v1/notifications'> | undefined;
  /** Missing if etcd does not answer. */
  readonly unreadable?: AnswerOf<'GET', '/v1/unreadable-records'> | undefined;
}

/** The documents, and what the services say. */
export interface Status extends Documents {
  readonly parts?: readonly StatusPart[];
  /** Those of the services. */
  readonly taskNames?: Readonly<Record<string, string>>;
}

/**
 * Asks for an answer that can take long. The dashboard reuses a recent one. Undefined: the request has
 * failed.
 */
export type ReadSlow = <Path extends PlainPath>(path: Path) => Promise<AnswerOf<'GET', Path> | undefined>;

/** What a service can read for its part of the status. */
export interface StatusSources {
  /**
   * `status` needs no root, so only routes with `isReadOnly` work. A failed request must not hide the rest.
   */
  readonly admin: AdminClient;
  readonly readSlow: ReadSlow;
  /** Still being read, so that the requests of a service need not wait for them. */
  readonly documents: Promise<Documents>;
}

/** A service's share in `status`, the dashboard and notifications. Its status.ts exports this. */
export interface ServiceStatus {
  readonly read?: (sources: StatusSources) => Promise<StatusPart>;
  /** What users call the tasks and problems that the service reports in `/v1/health`. */
  readonly taskNames?: Readonly<Record<string, string>>;
}

/** What a service adds to the status. */
export interface StatusPart {
  readonly findings: readonly Finding[];
  /** Shown below the line about the volumes. */
  readonly lines?: readonly (readonly [name: string, value: string])[];
  /** One line about each shared pool that the service runs, by its name. The dashboard shows it too. */
  readonly poolStates?: Readonly<Record<string, string>>;
  /** Further fields of `volumes` in the JSON. */
  readonly volumeCounts?: ServiceCounts;
}

export interface ServiceCounts {
  readonly snapshots?: number;
  /** The volumes that have a backup. */
  readonly backedUp?: number;
}

/** Marks findings that no other host can find. */
export function local(findings: Iterable<Finding>): Finding[] {
  return Array.from(findings, (finding) => ({ ...finding, isLocal: true }));
}

export function poolStatesOf({ parts = [] }: Status): Map<string, string> {
  return new Map(parts.flatMap(({ poolStates = {} }) => Object.entries(poolStates)));
}

/** What users call the maintenance tasks of the core. */
const coreTaskNames: Readonly<Record<string, string>> = {
  host: 'kernel of this host',
  address: 'address of this host',
  disk: 'disk of this host',
  containers: 'containers of volumes',
  image: 'image for the containers of the plugin',
  ceph: 'Ceph client',
  cephKeys: 'replacement of the key of client.admin',
  cluster: 'cluster record',
  lostHosts: 'Ceph volumes of a lost host',
  hidden: 'search for hidden volumes',
  orphanedItems: 'search for orphaned items',
  leftovers: 'leftover containers',
  older: 'search for containers with an older image',
  metrics: 'port for metrics',
  node: 'setting NODE_ID',
  clone: 'node ID',
};

export function nameOfTask(task: string, ofServices: Readonly<Record<string, string>> = {}): string {
  return coreTaskNames[task] ?? ofServices[task] ?? task;
}

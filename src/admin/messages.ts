/**
 * JSON messages of the admin socket. The CLI imports only these types from the plugin. It may be older or newer than the
 * plugin, so versions may add fields, but never change the meaning of a field.
 */
import type { BackupFile } from '../cluster/backup/backups.js';
import type { viewToken } from '../cluster/join/tokens.js';
import type { FormationView } from '../cluster/members/formation.js';
import type { MemberFailure } from '../cluster/members/member-failure.js';
import type { NeighbourReport } from '../cluster/neighbours.js';
import type { createClusterRequests } from '../cluster/requests/requests.js';
import type { OlderRole } from '../dataplane/roles/role-checks.js';
import type { EventStreamStats } from '../docker/event-stream.js';
import type { ImageState } from '../docker/own-image.js';
import type { ErrorCode } from '../errors.js';
import type { ContainerTrouble, EventRecord, NodeRecord, VoterCount } from '../state/records.js';
import type { CacheStart } from '../state/record-cache.js';
import type { RankedHost } from '../volumes/placement.js';
import type { VolumeView } from '../volumes/service/volume-service.js';
import type { Repair } from '../volumes/upkeep/repair-log.js';
import type { Stray } from '../volumes/upkeep/strays.js';

export type { MemberReport as MemberMessage } from '../cluster/members/formation.js';
export type { MemberFailure };
/** POST /v1/nodes/NODE/settings. Answer: NodeSettingsMessage. DELETE /v1/nodes/NODE[?force=1] removes the node. */
export type { NodeChange as NodeSettingsRequest } from '../cluster/requests/nodes.js';
/** Answer to a change for which the plugin restarts. `/v1/cluster` shows the progress. */
export type { ClusterChange as ChangingMessage } from '../cluster/requests/requests.js';
/** GET /v1/cluster/ca shows the certificate authority and the progress of its rotation. */
export type { AuthorityView as AuthorityMessage } from '../cluster/rotation/rotation.js';
export type { Teardown as TeardownMessage } from '../cluster/teardown.js';
/** POST /v1/cluster/tokens. Answer: NewTokenMessage. */
export type { TokenOptions as TokenRequest } from '../cluster/join/tokens.js';
export type ContainerTroubleMessage = ContainerTrouble;
export type NeighbourMessage = NeighbourReport;

/** Body of every answer with status 400 or higher. */
export interface ErrorMessage {
  readonly error: { readonly code: ErrorCode; readonly message: string };
}

/** GET /v1/health. Answered from memory. */
export interface HealthMessage extends HealthReport {
  readonly version: string;
}

export interface HealthReport {
  readonly node: string;
  /** Cluster ID in this host's own file. The ID in etcd (ClusterMessage) can differ, for example with an external etcd. */
  readonly cluster: string;
  readonly healthy: boolean;
  /** Failed maintenance tasks and their reasons. A task is removed when it succeeds. */
  readonly problems: Readonly<Record<string, string>>;
  /** This field and the following ones are missing if the plugin only lists volumes because NODE_ID was changed. */
  readonly recordsComplete?: boolean;
  readonly cache?: CacheStart;
  readonly repairs?: readonly Repair[];
  /** Containers of this host that wait for a volume, are held back, or have a dead device. */
  readonly containers?: readonly ContainerTrouble[];
  readonly strays?: readonly Stray[];
  /** No container of a volume can start until `state` is `ready`. */
  readonly image?: {
    readonly current: string;
    readonly state?: ImageState;
    readonly older: readonly OlderRole[];
  };
  readonly observed?: ObservedMessage;
}

export interface ObservedMessage {
  readonly stream: EventStreamStats;
  readonly journal: { readonly lost: number; readonly failures: number; readonly queued: number };
  readonly registrator: RegistryMessage | null;
}

/** GET /v1/registry. Null if the registrator is turned off, or if the engine has not answered yet. */
export interface RegistryMessage {
  /** True once all objects that existed when the registrator started are registered. */
  readonly ready: boolean;
  readonly backends: Readonly<Record<string, BackendMessage>>;
  readonly policies: readonly PolicyMessage[];
  /** Why something is not registered. Missing if the plugin is older than the command. */
  readonly problems?: readonly ProblemMessage[];
}

export interface ProblemMessage {
  /** Null: it concerns all policies. */
  readonly policy: string | null;
  readonly object: string;
  readonly problem: string;
  /** True if nothing is wrong: the container is paused, for example. */
  readonly expected: boolean;
}

export interface BackendMessage {
  readonly wanted: number;
  readonly pending: number;
  /** Keys for which hosts or policies want different values. */
  readonly conflicts: readonly string[];
  /** Keys that another program has written. The registrator does not change them. */
  readonly foreign: readonly string[];
}

export interface PolicyMessage {
  readonly name: string;
  readonly from: string;
  readonly running: boolean;
  readonly problem: string | null;
}

/** GET /v1/volumes */
export interface VolumesMessage {
  readonly volumes: readonly VolumeMessage[];
}

export interface VolumeMessage extends VolumeView {
  /** Disk space that the volume takes in its pool; `status.usedBytes` is what its files use. Null if another host stores the volume. */
  readonly usedBytes?: number | null;
}

/** GET /v1/cluster. Reads shared state, with a time limit of a few seconds. */
export interface ClusterMessage {
  /** ID of the cluster; null until this host has read the cluster's record. */
  readonly id: string | null;
  /** RFC 3339. */
  readonly createdAt: string | null;
  /** Node ID of this host. */
  readonly node: string;
  readonly etcd: EtcdMessage;
  /** Missing if the plugin does not run its own etcd. */
  readonly formation?: FormationMessage;
}

/** The members of the plugin's own etcd. */
export interface FormationMessage extends FormationView {
  /** Address at which other hosts reach this one. Null: etcd listens only on loopback, and no host can join. */
  readonly advertise: string | null;
  /** `host:port` that accepts join requests; null if no host can join. */
  readonly joinAt: string | null;
  /** Why the etcd member of this host cannot run; null if it runs, or if there is none. Known even without a majority. */
  readonly failure?: MemberFailure | null;
  /** Newest backup on this host. */
  readonly backup: BackupFile | null;
  /** ID of the last recovery that this host completed (see ChangingMessage); null if there was none. */
  readonly change: string | null;
  /** Days until the certificate authority of the cluster expires. */
  readonly authorityDays: number;
}

export interface EtcdMessage extends StateLocation {
  /** False if etcd does not answer, belongs to another cluster, or has lost its data. */
  readonly usable: boolean;
  /** Reason if `usable` is false, otherwise null. */
  readonly problem: string | null;
  /** How long the answer took; null if there was none. */
  readonly answerMs: number | null;
}

/** Where shared state is stored. */
export interface StateLocation {
  /** True with CLUSTER=none: there is no etcd, and the records are in a file on this host. */
  readonly none?: boolean;
  /** True if the plugin runs etcd itself. */
  readonly own: boolean;
  readonly endpoints: readonly string[];
}

/** GET /v1/cluster/neighbours. Checks the other hosts now, with a time limit of a few seconds. Empty on a single host. */
export interface NeighboursMessage {
  readonly neighbours: readonly NeighbourMessage[];
}

type Requests = ReturnType<typeof createClusterRequests>;

/**
 * Body of a POST to the cluster, by the function that handles it:
 * - `init` (/v1/cluster/init) allows other hosts to join this one, `join` joins their cluster, and `leave` leaves it. `recover`
 *   creates a new etcd with one member on this host. Answer: ChangingMessage.
 * - `teardown` (/v1/cluster/down): all hosts stop serving volumes, then stop etcd and disable the plugin. Repeat the request to
 *   get the progress. Answer: TeardownMessage.
 * - `rotateAuthority` (/v1/cluster/ca) starts a rotation, and answers without waiting for its end.
 */
export type RequestOf<Name extends 'init' | 'join' | 'leave' | 'recover' | 'teardown' | 'rotateAuthority'> =
  Parameters<Requests[Name]>[0];

/** POST /v1/cluster/voters. Sets the number of voting etcd members. */
export interface VotersRequest {
  readonly voters: VoterCount;
}

/** `joined`: how many hosts have joined with the token. `hosts`: how many can join with it. */
export type TokenMessage = Readonly<ReturnType<typeof viewToken>>;

/** No other answer contains the token itself, which is secret. */
export interface NewTokenMessage extends TokenMessage {
  readonly token: string;
}

/** GET /v1/cluster/tokens. DELETE /v1/cluster/tokens/ID revokes a token. */
export interface TokensMessage {
  readonly tokens: readonly TokenMessage[];
}

/** GET /v1/cluster/backups lists the backups on this host, the newest first. POST creates a backup, then lists them all. */
export interface BackupsMessage {
  readonly backups: readonly BackupFile[];
}

/** GET /v1/events */
export interface EventsMessage {
  /** Sorted by time, the newest last. */
  readonly events: readonly EventMessage[];
  /** True if more events matched: only the newest are listed. */
  readonly truncated: boolean;
  /** Number of records that could not be read. */
  readonly damaged: number;
}

type EventField = 'node' | 'type' | 'action' | 'actor' | 'attributes' | 'timeNano';
export type EventMessage = Readonly<Pick<EventRecord, EventField>>;

/** GET /v1/nodes. Reads shared state, or this host's cache if shared state does not answer. */
export interface NodesMessage {
  readonly nodes: readonly NodeMessage[];
  /** Why shared state did not answer: the nodes are then from the cache, and their state is unknown. Null if it answered. */
  readonly problem: string | null;
}

type NodeFact = 'hostname' | 'address' | 'engineVersion' | 'pluginVersion' | 'pools' | 'labels';

/** The facts of the node's record are empty if the record is missing or damaged. */
export interface NodeMessage extends Readonly<Pick<NodeRecord, NodeFact>> {
  readonly id: string;
  /** True for the host that answers. */
  readonly self: boolean;
  /** `unavailable`: the heartbeat has expired. That takes 15 s after the plugin was killed. */
  readonly state: 'alive' | 'unavailable' | 'unknown';
  /** The node is alive, but its plugin has stopped while containers use volumes there. */
  readonly isStopped?: boolean;
  /** Names of the node's pools that have no more space for volumes. Missing: none. */
  readonly fullPools?: readonly string[];
  /** Start of the node's plugin, RFC 3339; null if the node is not alive. */
  readonly since: string | null;
  /** The node has been unavailable for at least this time. Null if the time is unknown, or if the node is alive. */
  readonly unavailableSeconds: number | null;
  /** Problems of volumes on the node, by volume name. */
  readonly troubles?: Readonly<Record<string, string>>;
  /** As in `HealthReport`. */
  readonly containers?: readonly ContainerTrouble[];
  /** Another host that runs with the same node ID, as "NAME (ADDRESS)". */
  readonly copy?: string;
  /** Set by `docker openebs node drain`. */
  readonly drained: boolean;
  /** Problem of the node's record; empty if there is none. */
  readonly error: string;
}

export interface NodeSettingsMessage {
  readonly labels: Readonly<Record<string, string>>;
  readonly drained: boolean;
}

/** POST /v1/schedule. Shows where a volume would be stored, without creating it. */
export interface ScheduleRequest {
  readonly name: string;
  /** Options as in `docker volume create -o`. */
  readonly options: Readonly<Record<string, string>>;
}

export interface ScheduleMessage {
  /** All hosts of the cluster: the best one first, and those that cannot store the volume last. */
  readonly hosts: readonly RankedHost[];
}

/** GET /v1/placement shows the cluster's default placement of volumes. POST with the same message changes it. */
export interface PlacementMessage {
  /** Options as in the setting PLACEMENT; empty if there is no default. */
  readonly options: string;
}

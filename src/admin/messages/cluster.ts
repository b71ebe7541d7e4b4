/** Messages about the cluster, its etcd, its join tokens and its state backups. */
import type { StateBackupFile } from '../../cluster/state-backup/state-backups.js';
import type { FormationView } from '../../cluster/members/formation-view.js';
import type { MemberFailure } from '../../cluster/members/member-failure.js';
import type { NeighbourReport } from '../../cluster/neighbours.js';
import type { VoterCount } from '../../cluster/state/cluster-records.js';

/** One member of the plugin's own etcd. */
export type { MemberReport as MemberMessage } from '../../cluster/members/formation-view.js';
/** Why the etcd member of a host cannot run. */
export type { MemberFailure };
/** Answer to a change for which the plugin restarts. `/v1/cluster` shows the progress. */
export type { ClusterChange as ChangingMessage } from '../../cluster/requests/deps.js';
/** GET /v1/cluster/ca shows the certificate authority and the progress of its rotation. */
export type { AuthorityView as AuthorityMessage } from '../../cluster/requests/authority.js';
/** The progress of `cluster down`. */
export type { Teardown as TeardownMessage } from '../../cluster/teardown-decision.js';
/** POST /v1/cluster/tokens. Answer: NewTokenMessage. */
export type { TokenOptions as TokenRequest } from '../../cluster/join/tokens.js';
/** The result of checking one other host. */
export type NeighbourMessage = NeighbourReport;

/** GET /v1/cluster. Reads shared state, with a time limit of a few seconds. */
export interface ClusterMessage {
  /** ID of the cluster; null until this host has read the cluster's record. */
  readonly id: string | null;
  /** When the cluster was created, in the format of RFC 3339. */
  readonly createdAt: string | null;
  /** Node ID of this host. */
  readonly node: string;
  readonly etcd: EtcdMessage;
  /** Missing if the plugin does not run its own etcd. */
  readonly formation?: FormationMessage;
}

/** The members of the plugin's own etcd. */
export interface FormationMessage extends FormationView {
  /** Address at which other hosts reach this one. Null if etcd listens only on loopback, so that no host can join. */
  readonly advertise: string | null;
  /** `host:port` that accepts join requests; null if no host can join. */
  readonly joinAt: string | null;
  /** Why the etcd member of this host cannot run; null if it runs, or if there is none. Known even without a majority. */
  readonly failure?: MemberFailure | null;
  /** Newest state backup on this host. */
  readonly stateBackup: StateBackupFile | null;
  /** ID of the last recovery that this host completed (see ChangingMessage); null if there was none. */
  readonly change: string | null;
  /** Days until the certificate authority of the cluster expires. */
  readonly authorityDays: number;
}

/** Where etcd is, and whether this host can use it. */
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

/** POST /v1/cluster/init allows other hosts to join this one. Answer: ChangingMessage. */
export type { InitOptions as InitRequest } from '../../cluster/requests/requests.js';
/** POST /v1/cluster/join joins the cluster of another host. Answer: ChangingMessage. */
export type { JoinOptions as JoinRequest } from '../../cluster/requests/join-leave.js';
/** POST /v1/cluster/recover creates a new etcd with one member on this host. Answer: ChangingMessage. */
export type { RecoveryOptions as RecoverRequest } from '../../cluster/requests/recovery.js';
/**
 * POST /v1/cluster/down makes all hosts stop serving volumes, then stop etcd and disable the plugin. Repeat the request to get
 * the progress. Answer: TeardownMessage.
 */
export type { TeardownOptions as TeardownRequest } from '../../cluster/teardown-decision.js';

/** POST /v1/cluster/leave takes this host out of the cluster. Answer: ChangingMessage. */
export interface LeaveRequest {
  readonly force: boolean;
}

/** POST /v1/cluster/ca starts a rotation, and answers without waiting for its end. Answer: AuthorityMessage. */
export interface RotateRequest {
  /** The ID of the cluster. */
  readonly confirm: string;
}

/** POST /v1/cluster/voters. Sets the number of voting etcd members. */
export interface VotersRequest {
  readonly voters: VoterCount;
}

/** A join token without its secret. */
export interface TokenMessage {
  readonly id: string;
  readonly createdAt: string;
  readonly expiresAt: string;
  /** How many hosts have joined with the token. */
  readonly joined: number;
  /** How many hosts can join with it. */
  readonly hosts: number;
}

/** A new join token. No other answer contains the token itself, which is secret. */
export interface NewTokenMessage extends TokenMessage {
  readonly token: string;
}

/** GET /v1/cluster/tokens. DELETE /v1/cluster/tokens/ID revokes a token. */
export interface TokensMessage {
  readonly tokens: readonly TokenMessage[];
}

/** GET /v1/cluster/state-backups lists the state backups on this host, the newest first. POST creates one, then lists them all. */
export interface StateBackupsMessage {
  readonly backups: readonly StateBackupFile[];
}

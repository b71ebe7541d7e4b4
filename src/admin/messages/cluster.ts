import type { StateBackupFile } from '../../cluster/state-backup/state-backups.js';
import type { FormationView } from '../../cluster/members/formation-view.js';
import type { MemberFailure } from '../../cluster/members/member-failure.js';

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
  /**
   * Address at which other hosts reach this one. Null if etcd listens only on loopback, so that no host can
   * join.
   */
  readonly advertise: string | null;
  /** `host:port` that accepts join requests; null if no host can join. */
  readonly joinAt: string | null;
  /**
   * Why the etcd member of this host cannot run; null if it runs, or if there is none. Known even without a
   * majority.
   */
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

/** The JSON of the commands for the cluster and its hosts. */
import { orPlan } from './common.js';
import type { NodeMessage } from '../../admin/messages.js';
import type { AuthorityView } from '../../cluster/requests/authority.js';
import type { TokenView } from '../../cluster/requests/tokens.js';
import type { StateBackupFile } from '../../cluster/state-backup/state-backups.js';
import {
  boolean,
  enumOf,
  extended,
  list,
  map,
  maybe,
  message,
  named,
  number,
  object,
  string,
  strings,
  withRows,
} from './shape.js';

export const poolSpacesJson = map(
  object<NodeMessage['pools'][string]>({ sizeBytes: number, freeBytes: number, disk: maybe(string) }),
);

/** `host ls` has one more state: see `shownState`. */
export const hostJson = named<
  Omit<NodeMessage, 'state'> & { readonly state: NodeMessage['state'] | 'plugin stopped' }
>('host', {
  id: string,
  hostname: string,
  self: boolean,
  state: enumOf('alive', 'unavailable', 'unknown', 'plugin stopped'),
  isStopped: maybe(boolean),
  drained: boolean,
  address: string,
  engineVersion: string,
  pluginVersion: string,
  since: maybe(string),
  unavailableSeconds: maybe(number),
  labels: map(string),
  pools: poolSpacesJson,
  fullPools: maybe(strings),
  unmountedPools: maybe(strings),
  engineDisk: maybe(object({ sizeBytes: number, freeBytes: number })),
  problems: maybe(map(message)),
  containers: maybe(list(object({ name: string, kind: string, cause: message }))),
  diskProblem: maybe(message),
  duplicate: maybe(message),
  error: message,
});

export const hostRowJson = extended(hostJson, {
  name: string,
  host: string,
  engine: string,
  plugin: string,
  free: message,
});

export const hostSettingsJson = object({ node: string, labels: map(string), drained: boolean });

export const removedHostJson = object({ removed: string });

export const contextsJson = withRows(
  object({ contexts: list(object({ name: string, socket: string, isForeign: boolean })) }),
  'contexts',
);

export const membershipJson = object({
  cluster: maybe(string),
  node: string,
  advertise: maybe(string),
  role: maybe(string),
});

export const changedMembershipJson = orPlan(membershipJson);

export interface NewCluster {
  readonly cluster: string | null;
  readonly advertise: string;
  /** This and the next are missing if only the address of the host has changed. */
  readonly token?: string;
  readonly expiresAt?: string;
}

export const newClusterJson = object<NewCluster>({
  cluster: maybe(string),
  advertise: string,
  token: maybe(string),
  expiresAt: maybe(string),
});

export const votersJson = object({ voters: number });

export const clusterDownJson = orPlan(object({ cluster: maybe(string), down: boolean, purged: boolean }));

const token = named<TokenView>('token', {
  id: string,
  createdAt: string,
  expiresAt: string,
  joined: number,
  hosts: number,
});

export const newTokenJson = extended(token, { token: string });

export const tokenRowJson = extended(token, { token: string, created: string, expires: string });

export const authorityJson = object<AuthorityView>({
  fingerprint: string,
  goodUntil: string,
  rotation: maybe(
    object({
      fingerprint: string,
      step: enumOf('trust', 'issue', 'forget'),
      startedAt: string,
      hosts: list(object({ node: string, hostname: string, done: boolean, problem: maybe(message) })),
    }),
  ),
});

export const rotatedAuthorityJson = orPlan(authorityJson);

export const stateBackupJson = named<StateBackupFile>('state backup', {
  file: string,
  cluster: string,
  createdAt: string,
  keys: number,
  bytes: number,
  revision: number,
});

export const stateBackupRowJson = extended(stateBackupJson, { created: string, size: message });

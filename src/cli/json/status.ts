/** The JSON of `status`, and of the applications that `project ls` lists too. */
import type { EtcdMessage, FormationMessage } from '../../admin/messages.js';
import type { ServiceCounts } from '../../admin/status/finding.js';
import type { Problem } from '../../admin/status/problems.js';
import type { MemberReport } from '../../cluster/members/formation-view.js';
import type { CephHealth } from '../../dataplane/pools/ceph/client/health.js';
import type { CephPoolView } from '../../volumes/pools/ceph-pools.js';
import type { OrphanedItem } from '../../volumes/upkeep/orphaned-items.js';
import type { ApplicationRow } from '../dashboard/messages.js';
import { poolSpacesJson, stateBackupJson } from './cluster.js';
import { findingJson } from './common.js';
import {
  boolean,
  enumOf,
  extended,
  type Fields,
  list,
  map,
  maybe,
  message,
  named,
  number,
  object,
  string,
  strings,
} from './shape.js';

export const applicationJson = named<ApplicationRow>('application', {
  name: string,
  kind: enumOf('project', 'container'),
  host: string,
  state: enumOf('running', 'partly running', 'stopped', 'down', 'unknown'),
  containers: strings,
  stopped: strings,
  volumes: strings,
  blocker: maybe(message),
  gaps: list(findingJson),
  isProtected: maybe(boolean),
  undoesUpdates: maybe(boolean),
  placesWithoutUndo: maybe(strings),
  snapshotSchedule: maybe(string),
  lastSnapshotAt: maybe(string),
  backupSchedule: maybe(string),
  lastBackupAt: maybe(string),
  backupProblem: maybe(string),
  lastRehearsalAt: maybe(string),
  hasRehearsalFailed: maybe(boolean),
  copyOf: maybe(string),
  copiedAt: maybe(string),
  standby: maybe(string),
  failover: maybe(enumOf('ready', 'preparing', 'unready', 'down', 'stopped', 'starting', 'failed')),
});

const impact: Fields<Pick<Problem, 'down' | 'atRisk' | 'consequences' | 'isRestart'>> = {
  down: strings,
  atRisk: strings,
  consequences: list(findingJson),
  isRestart: maybe(boolean),
};

const memberFailure = maybe(object({ cause: message, isDamaged: boolean }));

const member = object<MemberReport>({
  id: string,
  node: maybe(string),
  role: enumOf('voter', 'learner'),
  leader: boolean,
  healthy: boolean,
  peerUrl: string,
  version: string,
  lag: maybe(number),
  dbBytes: maybe(number),
  unreachableSeconds: maybe(number),
  coming: maybe(string),
  failure: memberFailure,
});

const formation = named<FormationMessage>('formation', {
  role: enumOf('alone', 'voter', 'learner', 'spare', 'lost'),
  voters: number,
  members: list(member),
  manager: maybe(string),
  advertise: maybe(string),
  joinAt: maybe(string),
  alarms: strings,
  doing: maybe(message),
  problem: maybe(message),
  failure: memberFailure,
  memberRestart: maybe(object({ why: message, failed: boolean })),
  stateBackup: maybe(stateBackupJson),
  change: maybe(string),
  authorityDays: number,
});

const cephHealth = object<CephHealth>({
  state: string,
  problem: message,
  remedy: maybe(message),
  sizeBytes: number,
  freeBytes: number,
});

const cephPool = named<CephPoolView>('Ceph pool', {
  name: string,
  source: string,
  isDefault: boolean,
  isReplicated: maybe(boolean),
  volumes: number,
  hosts: list(extended(cephHealth, { node: string, host: string })),
});

interface VolumeCounts extends ServiceCounts {
  readonly total: number;
  readonly byState: Readonly<Record<string, number>>;
  readonly attached: number;
  readonly asleep: number;
}

export const statusJson = object({
  healthy: boolean,
  findings: list(extended(findingJson, impact)),
  applications: maybe(list(applicationJson)),
  cluster: object({ id: maybe(string), createdAt: maybe(string) }),
  node: object({ id: string, version: string }),
  etcd: object<EtcdMessage>({
    usable: boolean,
    problem: maybe(message),
    answerMs: maybe(number),
    none: maybe(boolean),
    own: boolean,
    endpoints: strings,
  }),
  formation: maybe(formation),
  nodes: list(
    object({
      id: string,
      hostname: string,
      self: boolean,
      state: enumOf('alive', 'unavailable', 'unknown'),
      unavailableSeconds: maybe(number),
      pools: poolSpacesJson,
    }),
  ),
  cephPools: list(cephPool),
  volumes: object<VolumeCounts>({
    total: number,
    byState: map(number),
    attached: number,
    asleep: number,
    snapshots: maybe(number),
    backedUp: maybe(number),
  }),
  records: object({ complete: maybe(boolean), cache: maybe(object({ state: string, reason: message })) }),
  orphanedItems: list(object<OrphanedItem>({ what: string, hint: message, why: maybe(message) })),
  registrator: object({
    state: enumOf('off', 'ready', 'catching up'),
    policies: number,
    registered: number,
    pending: number,
  }),
});

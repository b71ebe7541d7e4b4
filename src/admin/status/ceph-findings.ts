/** Finds the problems of Ceph pools. */
import { few } from '../../lib/text.js';
import type { CephPoolView } from '../../volumes/pools/ceph-pools.js';
import { size } from '../../lib/size.js';
import type { NodeMessage } from '../messages.js';
import { about, type Documents, type Finding, wrong } from './finding.js';

/** A full pool stops its writers, so the warning must come early. */
const NEARLY_FULL = 0.85;

/** By then, a replicated pool works without a lost host. */
const RECOVERY_SECONDS = 30;

const MORE_SPACE = 'raise the quota ("ceph osd pool set-quota"), or add OSDs';

/** By state: the remedy and the consequence. */
const ADVICE: Readonly<Record<string, readonly [todo: string, meanwhile: string]>> = {
  unreachable: [
    'run "ceph status" on a host of Ceph, and check the network to its monitors (TCP ports 3300 and 6789). If they have new addresses, repeat "docker openebs pool create" with the new ceph.conf',
    'its volumes cannot be mounted or changed there, and their reads and writes may wait',
  ],
  slow: [
    'run "ceph health detail" on a host of Ceph, and check the network to its OSDs (TCP ports 6800 to 7568)',
    'reads and writes of its volumes wait, and go on when Ceph answers',
  ],
  full: [MORE_SPACE, 'writes to its volumes wait, and go on when there is space'],
};

/** Reports each problem of a pool once, with the hosts that have it. */
export function* cephFindings({ ceph, nodes }: Documents): Generator<Finding> {
  for (const pool of ceph?.pools ?? []) {
    if (pool.isReplicated) {
      yield* findingsOfSingleHosts(pool, hasJustLostHost(pool, nodes.nodes));
      continue;
    }
    const troubled = pool.hosts.filter(({ state }) => state !== 'ok');
    for (const { hosts, problem, remedy, state } of byCause(troubled)) {
      const where = state === 'full' ? '' : ` on ${few(hosts)}`;
      const [todo, meanwhile] = ADVICE[state] ?? ['fix the cause that is named above', ''];
      const finding = wrong(
        state === 'full' ? 'ceph-full' : 'ceph-unavailable',
        `Ceph pool ${pool.name}`,
        `is ${state}${where}: ${problem}`,
        remedy ?? todo,
        meanwhile,
      );
      const key = `${finding.key}${where}`;
      yield about(
        { key, pool: pool.name, isOutage: hosts.length === pool.hosts.length, causedBy: hosts },
        finding,
      );
    }
    if (!troubled.some(({ state }) => state === 'full')) yield* spaceFindings(pool);
  }
}

/** Merges the reports of the hosts that have the same error. */
function byCause(reports: CephPoolView['hosts']) {
  return Array.from(new Map(reports.map((one) => [one.problem, one])).values(), (report) => ({
    ...report,
    hosts: reports.filter(({ problem }) => problem === report.problem).map(({ host }) => host),
  }));
}

/** A host stops answering some seconds before its heartbeat ends. */
function hasJustLostHost({ hosts }: CephPoolView, nodes: readonly NodeMessage[]): boolean {
  return nodes.some(
    ({ id, isStopped, unavailableSeconds }) =>
      !hosts.some(({ node }) => node === id) && !isStopped && (unavailableSeconds ?? 0) < RECOVERY_SECONDS,
  );
}

/**
 * The service that runs a replicated pool reports what concerns all hosts.
 * @param isRecovering a check may have waited for a lost host, so its delay says nothing about the network
 */
function* findingsOfSingleHosts({ hosts, name }: CephPoolView, isRecovering: boolean): Generator<Finding> {
  const isOwnFault = !isRecovering && hosts.some(({ state }) => state === 'ok');
  const troubled = hosts.filter(({ state }) => state === 'unusable' || (isOwnFault && state !== 'ok'));
  for (const { hosts: names, problem, state } of byCause(troubled)) {
    const finding = wrong(
      'ceph-unavailable',
      `pool ${name}`,
      `is ${state} on ${few(names)}: ${problem}`,
      state === 'unusable'
        ? 'fix the cause that is named above'
        : 'if a host has just returned, wait a minute. Otherwise check the network from there to the hosts of the pool',
      ADVICE[state]?.[1],
    );
    yield about({ key: `pool ${name} on ${few(names)}`, pool: name, causedBy: names }, finding);
  }
}

export interface Space {
  readonly sizeBytes: number;
  readonly freeBytes: number;
}

/**
 * Returns the size and the free space of a pool, as the first host that knows them has seen them; both 0 if
 * none does.
 */
export function cephSpaceOf({ hosts }: CephPoolView): Space {
  const { sizeBytes = 0, freeBytes = 0 } = hosts.find((one) => one.sizeBytes > 0) ?? {};
  return { sizeBytes, freeBytes };
}

function* spaceFindings(pool: CephPoolView): Generator<Finding> {
  const { sizeBytes, freeBytes } = cephSpaceOf(pool);
  if (sizeBytes - freeBytes <= NEARLY_FULL * sizeBytes) return;
  const finding = wrong(
    'ceph-full',
    `Ceph pool ${pool.name}`,
    `is nearly full: ${size(freeBytes)} of ${size(sizeBytes)} are free`,
    `${MORE_SPACE}, or delete snapshots and the volumes in the trash`,
    'when it is full, all writes to its volumes wait, and you cannot delete the snapshots of mounted volumes',
  );
  yield about({ key: `free space of ${finding.key}`, pool: pool.name }, finding);
}

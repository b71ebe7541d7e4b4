/** Says in users' words how the pool is. Pure functions. */
import { about, type Finding, note, wrong } from '../../lib/finding.js';
import { roundSize } from '../../lib/size.js';
import { span } from '../../lib/duration.js';
import { compareVersions } from './ceph/admin.js';
import {
  bytesToCopy,
  type CephState,
  copiesOf,
  hasGroupThatIs,
  osdOf,
  spaceOf,
  survivesOneMore,
  worksWithout,
} from './ceph/state.js';
import { MIN_FREE_BYTES } from './member/blockers.js';
import { COPIES, COPIES_FOR_WRITE, portsOf } from './record.js';
import {
  hasWorkingCopy,
  hostsOf,
  isInQuorum,
  isServing,
  newAddressOf,
  type PoolObservation,
  type ObservedMember,
} from './observation.js';
import { advice, adviceOf, type AdvicePart, command, joinAdvice } from '../../lib/remedy.js';

/** A full pool stops all its writers, so the warning must come early. */
export const NEARLY_FULL = 0.75;
/** A host is slow if its writes take at least this long, and this many times as long as on all others. */
const SLOW = { writeMs: 50, factor: 5 };

/** The pool for users. Contains no secret. */
export interface PoolView {
  readonly name: string;
  readonly members: readonly MemberView[];
  /** How many complete copies each block has at least. Null if that is not known. */
  readonly copies: number | null;
  readonly bytesToCopy: number;
  /** Writers go on if any one host stops now. */
  readonly survivesOneMore: boolean;
  /** What volumes can write; 0 if it is not known. */
  readonly sizeBytes: number;
  /** From 0 to 1. */
  readonly usedShare: number;
  /** One line. */
  readonly summary: string;
  readonly findings: readonly Finding[];
}

export interface MemberView {
  /** Null if its host is not in the cluster. */
  readonly node: string | null;
  readonly host: string;
  /** Its copy takes reads and writes. */
  readonly isServing: boolean;
  /** Writers go on if it stops now. */
  readonly mayStop: boolean;
}

/** What the cluster knows besides the observation. */
export interface ClusterFacts {
  /** Volumes can be created in the pool. */
  readonly isRegistered: boolean;
  /** The name of the kind of the operation that changes it now. */
  readonly change: string | null;
  /** The sum of the sizes of its volumes. */
  readonly promisedBytes: number;
  /** The name of the host that alone runs etcd, as after a drain. */
  readonly soleEtcdHost?: string | undefined;
}

/** What is wrong with one host. */
interface Fault {
  readonly what: string;
  readonly todo: AdvicePart;
}

export function viewOf(observation: PoolObservation, facts: ClusterFacts): PoolView {
  const { ceph, members, record } = observation;
  const isCreating = facts.change === 'pool creation';
  return {
    name: record.name,
    members: members.map((member) => ({
      node: member.node,
      host: member.host,
      isServing: hasWorkingCopy(ceph, member),
      mayStop: ceph !== null && worksWithout(ceph, member),
    })),
    copies: ceph && copiesOf(ceph),
    bytesToCopy: ceph ? bytesToCopy(ceph) : 0,
    survivesOneMore: ceph !== null && survivesOneMore(ceph),
    ...(ceph ? spaceOf(ceph) : { sizeBytes: 0, usedShare: 0 }),
    summary: isCreating ? 'is being created' : summaryOf(observation, facts),
    findings: isCreating || facts.change === 'pool removal' ? [] : [...findingsOf(observation, facts)],
  };
}

function summaryOf({ ceph, members }: PoolObservation, { soleEtcdHost }: ClusterFacts): string {
  if (ceph === null) return 'is down';
  const serving = members.filter((member) => isServing(ceph, member)).map(({ host }) => host);
  const healing = describeHealing(ceph);
  const allowed =
    soleEtcdHost === undefined
      ? 'any one host may be rebooted'
      : `do not reboot ${soleEtcdHost}, which alone runs etcd. One of the others may be rebooted`;
  const reboot = survivesOneMore(ceph) ? allowed : 'do not reboot any of these hosts yet';
  return [
    `${describeCopies(ceph)} on ${serving.join(', ') || 'no host'}`,
    ...(healing ? [healing] : []),
    reboot,
  ].join('; ');
}

function describeCopies(ceph: CephState): string {
  const copies = copiesOf(ceph);
  if (copies === null) {
    // Only the manager counts copies, and it may have been on the lost host. The monitors know the disks.
    const serving = ceph.osds.filter(({ isUp }) => isUp).length;
    return serving < COPIES
      ? `at most ${String(serving)} of ${String(COPIES)} copies`
      : 'an unknown number of copies';
  }
  return copies === COPIES ? `${String(COPIES)} copies` : `${String(copies)} of ${String(COPIES)} copies`;
}

/** Null if nothing is being copied. */
function describeHealing(ceph: CephState): string | null {
  const bytes = bytesToCopy(ceph);
  if (bytes === 0 || !hasGroupThatIs(ceph, 'recovering', 'recovery_wait', 'backfilling', 'backfill_wait'))
    return null;
  const { healedBytesPerSecond: speed } = ceph;
  return `${roundSize(bytes).text} are being copied${speed > 0 ? `, for about ${span(Math.ceil(bytes / speed))} more` : ''}`;
}

function* findingsOf(observation: PoolObservation, facts: ClusterFacts): Generator<Finding> {
  const { ceph, members, record } = observation;
  const object = `pool ${record.name}`;
  const faults = members.flatMap((member) => faultOf(observation, member) ?? []);
  yield* ceph === null ? [outageOf(observation, faults)] : findingsOnCopies(observation, ceph, faults);
  const repair = command`docker openebs pool repair ${record.name}`;
  const remove = command`docker openebs pool rm ${record.name}`;
  if (!facts.isRegistered)
    yield wrong(
      'replicated-needs-repair',
      object,
      'takes no volumes, because its creation or its removal was interrupted',
      advice`finish it with "${repair}", or delete it with "${remove}"`,
    );
  for (const { host, report } of members)
    if (report !== null && report.freeBytes < MIN_FREE_BYTES)
      yield hostFault(
        record.name,
        `disk of host ${host}`,
        `the disk of /var/lib/openebs on host ${host} has only ${roundSize(report.freeBytes).text} free`,
        'free some space there, for example with "docker image prune --all"',
        'when that disk is full, the monitor of this host stops. The pool stops with the second one',
      );
  if (ceph !== null) yield* findingsOnSpace(record.name, ceph, facts.promisedBytes);
  if (ceph !== null) yield* findingsOfCeph(record.name, ceph);
  if (ceph !== null) yield* findingsOnSpeed(observation, ceph);
  yield* findingsOnVersions(observation);
}

function outageOf({ members, record }: PoolObservation, faults: readonly Fault[]): Finding {
  const silent = members.filter(({ node, report }) => node !== null && report === null);
  // The other monitors may be electing a new leader. The remedy for a lost majority would remove hosts.
  if (faults.length === 1 && silent.length === 1 && members.length >= COPIES)
    return about(
      { isOutage: true, causedBy: silent.map(({ host }) => host) },
      wrong(
        'replicated-down',
        `pool ${record.name}`,
        `is down: ${joined(faults).what}`,
        `wait: the others go on without it after some seconds. If this lasts, check ${portsOf(record)} between them`,
        'reads and writes of its volumes wait',
      ),
    );
  const unexplained = {
    what: 'its hosts do not reach each other, or this host does not reach them',
    todo: `if a host has just returned, wait a minute. Otherwise check ${portsOf(record)} between the hosts`,
  };
  const { todo, what } = joined(faults.length > 0 ? faults : [unexplained]);
  const meanwhile = 'reads and writes of its volumes wait, and go on when most of its hosts are back';
  return about(
    { isOutage: true },
    wrong('replicated-down', `pool ${record.name}`, `is down: ${what}`, todo, meanwhile),
  );
}

function* findingsOnCopies(
  observation: PoolObservation,
  ceph: CephState,
  faults: readonly Fault[],
): Generator<Finding> {
  const { members, record } = observation;
  const copies = copiesOf(ceph);
  if (copies === COPIES && faults.length === 0) return;
  const healing = describeHealing(ceph);
  const tooFew = {
    what: `it has only ${hostsOf(members)}`,
    todo: command`docker openebs pool add ${record.name} HOST`,
  };
  const inProgress = {
    what: healing ?? 'its hosts are comparing their data',
    todo: 'wait, and stop no host meanwhile',
  };
  const causes = [...faults, ...(members.length < COPIES ? [tooFew] : [])];
  const { todo, what } = joined(causes.length > 0 ? causes : [inProgress]);
  const causedBy = members.filter((member) => faultOf(observation, member)).map(({ host }) => host);
  const finding = wrong(
    'replicated-degraded',
    `pool ${record.name}`,
    `has ${describeCopies(ceph)}: ${what}`,
    todo,
    consequenceOf(ceph),
  );
  // The loss of a further copy is a new problem.
  yield about({ key: `${finding.key} with ${String(copies ?? 'unknown')} copies`, causedBy }, finding);
}

function consequenceOf(ceph: CephState): string {
  const copies = copiesOf(ceph);
  if (copies === null) return '';
  if (copies === 0 || hasGroupThatIs(ceph, 'peered')) return 'reads and writes of its volumes wait';
  if (ceph.copiesForWrite < COPIES_FOR_WRITE) return 'its volumes work, but one broken disk loses them';
  if (survivesOneMore(ceph)) return 'its volumes work';
  const serving = ceph.osds.filter(({ isUp }) => isUp).length;
  const healing =
    serving < COPIES
      ? '. Nothing heals until a third host has a copy'
      : serving < ceph.osds.filter(({ isIn }) => isIn).length
        ? '. The other hosts copy the data of a host that has been away for 10 minutes'
        : '';
  return `its volumes work, but they wait if another host stops${healing}`;
}

function joined(faults: readonly Fault[]): Fault {
  const distinct = new Map(faults.map(({ todo }) => [adviceOf(todo).todo, todo]));
  return {
    what: faults.map(({ what }) => what).join('; '),
    todo: joinAdvice([...distinct.values()], '. Also: '),
  };
}

function faultOf(observation: PoolObservation, member: ObservedMember): Fault | null {
  const { ceph, record } = observation;
  const { copy, host, node, report } = member;
  const repair = command`docker openebs pool repair ${record.name}`;
  const addAgain = command`docker openebs pool add ${record.name} ${host}`;
  const addOther = `docker openebs pool add ${record.name} HOST`;
  const works = isServing(ceph, member) && isInQuorum(ceph, member);
  if (node === null)
    return isServing(ceph, member)
      ? {
          what: `host ${host} is not in the cluster, but has one of them`,
          todo: advice`let it join again, or run "${addOther}" and "${repair}"`,
        }
      : { what: `host ${host} was removed from the cluster`, todo: repair };
  if (report === null) {
    const todo = ceph
      ? `bring it back. If it is lost for good: "docker openebs host rm ${host}", and "${addOther}" for another one`
      : advice`bring its hosts back. If they are lost for good: "docker openebs host rm --force HOST" for each, and "${repair}"`;
    return works ? null : { what: `host ${host} does not answer`, todo };
  }
  if (copy === null)
    return {
      what: `host ${host} has lost its files in /var/lib/openebs/replicated`,
      todo: advice`mount their disk again. If they are lost: ${ceph ? addAgain : repair}`,
    };
  const address = newAddressOf(member);
  if (address !== null) return { what: `host ${host} has the new address ${address}`, todo: repair };
  const { mgr, mon, osd } = copy.daemons;
  if (osd?.problem !== null || mgr === undefined)
    return {
      what: `the copy on host ${host} does not work: ${osd?.problem?.message ?? 'its setup has not finished'}`,
      todo: advice`fix that. If its disk is lost, make a new copy: ${addAgain}`,
    };
  if (mon?.problem !== null)
    return {
      what: `the monitor of host ${host} does not work: ${mon?.problem.message ?? 'it has none'}`,
      todo: advice`fix that, or replace the monitor: ${repair}`,
    };
  if (mgr.problem !== null)
    return { what: `the manager of host ${host} does not work: ${mgr.problem.message}`, todo: 'fix that' };
  if (works || ceph === null) return null;
  return {
    what: `host ${host} is starting, or the others do not reach it`,
    todo: `wait a minute, then check ${portsOf(record)} between the hosts`,
  };
}

function* findingsOnSpace(name: string, ceph: CephState, promisedBytes: number): Generator<Finding> {
  const { sizeBytes, usedShare } = spaceOf(ceph);
  const object = `pool ${name}`;
  const resize = command`docker openebs pool resize ${name} SIZE`;
  const size = roundSize(sizeBytes).text;
  if (ceph.isFull)
    yield about(
      { key: `writes of ${object}`, isOutage: true },
      wrong(
        'replicated-full',
        object,
        'is full',
        resize,
        'all writes to its volumes wait, and go on when it is larger',
      ),
    );
  else if (hasGroupThatIs(ceph, 'backfill_toofull', 'recovery_toofull'))
    yield about(
      { key: `healing of ${object}` },
      wrong('replicated-full', object, 'has no room to heal', resize),
    );
  else if (usedShare >= NEARLY_FULL)
    yield wrong(
      'replicated-full',
      object,
      `is nearly full: ${String(Math.floor(100 * usedShare))} % of ${size} are used`,
      advice`${resize}, or delete snapshots and the volumes in the trash`,
      'when it is full, all writes to its volumes wait',
    );
  else if (sizeBytes > 0 && promisedBytes > sizeBytes)
    yield note(
      'replicated-full',
      object,
      `holds ${size}, but its volumes may grow to ${roundSize(promisedBytes).text}. It warns when three quarters are used`,
    );
}

function* findingsOfCeph(name: string, { checks }: CephState): Generator<Finding> {
  const has = (...codes: string[]) => codes.some((code) => code in checks);
  if (has('OBJECT_UNFOUND'))
    yield hostFault(
      name,
      'missing writes',
      'has recent writes that only a missing host has',
      'bring that host back',
      'reads of these blocks wait',
    );
  if (has('PG_DAMAGED', 'OSD_SCRUB_ERRORS'))
    yield about(
      { key: `blocks of pool ${name}` },
      wrong(
        'replicated-needs-repair',
        `pool ${name}`,
        'has damaged blocks in one of its copies',
        command`docker openebs pool repair ${name}`,
        'reads use an intact copy',
      ),
    );
  if (has('OSD_TOO_MANY_REPAIRS', 'BLUESTORE_SPURIOUS_READ_ERRORS'))
    yield hostFault(
      name,
      'disks',
      'has a disk that keeps returning wrong data',
      'look for errors in "dmesg" on its hosts, and replace that disk',
    );
  if (has('MON_CLOCK_SKEW'))
    yield hostFault(
      name,
      'clocks',
      'has hosts whose clocks differ by more than a second',
      'turn on NTP on all hosts: timedatectl set-ntp true',
    );
}

/** @param part tells this fault from the others of the pool */
function hostFault(pool: string, part: string, what: string, todo: string, meanwhile = ''): Finding {
  return about(
    { key: `${part} of pool ${pool}` },
    wrong('replicated-host-fault', `pool ${pool}`, what, todo, meanwhile),
  );
}

/** A write waits for all three copies, so one slow host slows each volume. */
function* findingsOnSpeed({ members, record }: PoolObservation, ceph: CephState): Generator<Finding> {
  const object = `pool ${record.name}`;
  const [slowest, next] = members
    .filter((member) => isServing(ceph, member))
    .map((member) => ({ host: member.host, writeMs: osdOf(ceph, member)?.writeMs ?? 0 }))
    .toSorted((one, other) => other.writeMs - one.writeMs);
  if (slowest && next && slowest.writeMs >= Math.max(SLOW.writeMs, SLOW.factor * next.writeMs))
    // The measurement covers only seconds, so it is no alarm.
    yield note(
      'replicated-host-fault',
      object,
      `is slowed down by host ${slowest.host}: a write takes ${String(slowest.writeMs)} ms there, and at most ${String(next.writeMs)} ms on the others`,
      `if this lasts, check the load of ${slowest.host}, and its disk ("dmesg")`,
    );
  const summary = ceph.checks['SLOW_OPS'];
  if (summary === undefined) return;
  const ids = Array.from(summary.matchAll(/\bosd\.(\d+)/g), ([, id]) => Number(id));
  const waiting = members.filter((member) => ids.includes(osdOf(ceph, member)?.id ?? -1));
  yield hostFault(
    record.name,
    'requests',
    `has requests that wait for more than 30 s${waiting.length > 0 ? `: on ${hostsOf(waiting)}` : ''}`,
    'check the load of its hosts, their disks ("dmesg") and the network between them',
  );
}

function* findingsOnVersions({ members, record }: PoolObservation): Generator<Finding> {
  for (const { copy, report } of members) {
    const offered = report?.version ?? null;
    const older = Object.values(copy?.daemons ?? {}).find(
      ({ version }) => offered && compareVersions(version, offered) < 0,
    );
    if (older === undefined) continue;
    const what = `runs Ceph ${older.version.number}, and the plugin has ${offered?.number ?? ''}`;
    yield note(
      'replicated-old-version',
      `pool ${record.name}`,
      what,
      command`docker openebs pool upgrade ${record.name}`,
    );
    return;
  }
}

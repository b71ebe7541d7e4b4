/**
 * Decides what `pool repair` does. A pure function: the command shows its result, and each step asks it
 * again.
 */
import { type CephState, hasGroupThatIs } from '../ceph/state.js';
import { COPIES, type Member } from '../record.js';
import {
  hasMonitor,
  hostsOf,
  isInQuorum,
  isServing,
  newAddressOf,
  type PoolObservation,
  type ObservedMember,
} from '../observation.js';
import { evacuationBlocker } from './members.js';

export interface RepairPlan {
  /** Why it cannot do anything now, with the remedy. */
  readonly blocker: string | null;
  /** The list that each monitor gets while it is stopped; null if theirs is right. */
  readonly monitors: readonly Member[] | null;
  /** The hosts whose monitors do not start. They get new ones. */
  readonly brokenMonitors: readonly ObservedMember[];
  /** The members whose hosts are no longer in the cluster. */
  readonly removed: readonly ObservedMember[];
  /** What it does, for users. */
  readonly actions: readonly string[];
  /** What the user must agree to; null if nothing can be lost. */
  readonly warning: string | null;
}

const NOTHING: RepairPlan = {
  blocker: null,
  monitors: null,
  brokenMonitors: [],
  removed: [],
  actions: [],
  warning: null,
};

/** @param isUsable the cluster's hosts have the pool's key, and it is marked as theirs */
export function planRepair(observation: PoolObservation, isUsable: boolean): RepairPlan {
  const { ceph, members, record } = observation;
  const removed = members.filter(({ node }) => node === null);
  const moved = members.filter((member) => newAddressOf(member) !== null);
  const brokenMonitors = members.filter(
    (member) => !moved.includes(member) && hasBrokenMonitor(observation, member),
  );
  // Without a majority, only a list without them lets the other monitors go on.
  const abandoned = ceph === null ? [...removed, ...members.filter(hasLostMonitor)] : [];
  const kept = members.filter((member) => !abandoned.includes(member));
  const needsList = moved.length > 0 || abandoned.length > 0;
  const running = removed.filter((member) => ceph !== null && isStillRunning(ceph, member));
  const blocker = findBlocker(observation, { removed, running, kept, needsList });
  if (blocker !== null) return { ...NOTHING, blocker };
  // An earlier repair was interrupted.
  const isAlone = ceph?.monitors.length === 1 && ceph.copiesForWrite > 1;
  const survivors = kept.filter((member) => ceph === null || hasMonitor(ceph, member));
  return {
    blocker,
    monitors: needsList
      ? kept.map((one) => ({ name: one.name, address: newAddressOf(one) ?? one.address }))
      : null,
    brokenMonitors,
    removed,
    actions: [
      ...moved.map((one) => `use the address ${newAddressOf(one) ?? ''} of host ${one.host}`),
      ...brokenMonitors.map(({ host }) => `give host ${host} a new monitor`),
      ...removed.map(({ host }) => `take host ${host} out of the pool`),
      ...(ceph && hasGroupThatIs(ceph, 'inconsistent') ? ['replace damaged blocks with intact copies'] : []),
      ...(isAlone ? ['let writers go on with one copy'] : []),
      ...(isUsable ? [] : [`let the hosts of this cluster use pool ${record.name}`]),
    ],
    warning: abandoned.length > 0 || isAlone ? warningFor(survivors, removed) : warningForRunning(running),
  };
}

/** Without a second OSD to report it, Ceph takes that of an abandoned host for up. */
export function isStillRunning(ceph: CephState, member: Member): boolean {
  return isServing(ceph, member) && hasMonitor(ceph, member);
}

function hasBrokenMonitor({ ceph }: PoolObservation, member: ObservedMember): boolean {
  if (member.copy === null || isInQuorum(ceph, member)) return false;
  if (ceph === null) return hasLostMonitor(member);
  return member.copy.daemons.mon?.problem !== null || !hasMonitor(ceph, member);
}

/** A monitor that only crashes may have the newest maps, so without a majority nothing replaces it. */
function hasLostMonitor({ copy, report }: ObservedMember): boolean {
  return report !== null && (copy === null || copy.daemons.mon?.problem?.code === 'file_missing');
}

interface Situation {
  readonly removed: readonly ObservedMember[];
  /** Those of the removed ones that still work. */
  readonly running: readonly ObservedMember[];
  /** Those that have a monitor afterwards. */
  readonly kept: readonly ObservedMember[];
  readonly needsList: boolean;
}

function findBlocker(
  { ceph, record }: PoolObservation,
  { kept, needsList, removed, running }: Situation,
): string | null {
  if (running.length > 1)
    return `${hostsOf(running)} run pool ${record.name}, but are not in this cluster: let them join it first, or run the command in their cluster`;
  const [leaving] = running;
  const evacuation = ceph && leaving && evacuationBlocker(record.name, ceph, leaving);
  if (evacuation)
    return `host ${leaving.host} is not in the cluster, but its copy is still needed. Let it join again. Otherwise, ${evacuation}`;
  if (ceph === null && removed.length >= COPIES)
    return `${hostsOf(removed)} had all copies of some data. If they are not lost, let them join this cluster. Otherwise remove the pool, and restore the backups`;
  if (ceph !== null && !needsList) return null;
  const silent = kept.filter(({ copy }) => copy === null);
  if (kept.length - silent.length > kept.length / 2)
    return needsList
      ? null
      : `the monitors of pool ${record.name} do not answer, for a reason that this command cannot repair: see "docker openebs status"`;
  if (kept.length === 0)
    return `no host has a monitor of pool ${record.name} any more: remove the pool, and restore the backups`;
  return `pool ${record.name} needs ${hostsOf(silent)}. If a host is lost for good, run "docker openebs host rm --force HOST", and then this command again`;
}

function warningForRunning([member]: readonly ObservedMember[]): string | null {
  if (member === undefined) return null;
  return `Host ${member.host} is not in this cluster, but its copy works. To keep that copy, let the host join first.`;
}

function warningFor(kept: readonly ObservedMember[], removed: readonly ObservedMember[]): string {
  return [
    `The pool continues with what it has on ${hostsOf(kept)}. Writes that only other hosts have received are lost.`,
    ...(removed.length > 0 ? [`Never start ${hostsOf(removed)} again with the old disks.`] : []),
    ...(kept.length === 1 ? ['Until you add a host, each write has only one copy.'] : []),
  ].join(' ');
}

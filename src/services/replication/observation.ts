/** The pool as Ceph and its hosts see it now. */
import { type CephState, osdOf } from './ceph/state.js';
import type { Copy, HostReport } from './member/routes.js';
import type { Member, PoolRecord } from './record.js';

export interface ObservedMember extends Member {
  /** Null if its host is not in this cluster. */
  readonly node: string | null;
  /** The name of its host, for users. */
  readonly host: string;
  /** Null if its plugin does not answer. */
  readonly report: HostReport | null;
  /** Null also if its host has no copy of this pool. */
  readonly copy: Copy | null;
}

export interface PoolObservation {
  readonly record: PoolRecord;
  /** Null if the monitors do not answer. */
  readonly ceph: CephState | null;
  readonly members: readonly ObservedMember[];
}

/** Returns the hosts with a monitor, and those of `known` that have only an OSD. */
export function membersOf(ceph: CephState | null, known: readonly Member[]): Member[] {
  const isWithoutMonitor = (member: Member) =>
    ceph === null || (!hasMonitor(ceph, member) && osdOf(ceph, member) !== undefined);
  return [...(ceph?.monitors ?? []), ...known.filter(isWithoutMonitor)]
    .map(({ address, name }) => ({ name, address }))
    .toSorted((one, other) => one.name.localeCompare(other.name));
}

export function isInQuorum(ceph: CephState | null, { name }: Member): boolean {
  return ceph?.monitors.some((one) => one.name === name && one.isInQuorum) === true;
}

export function isServing(ceph: CephState | null, member: Member): boolean {
  return ceph !== null && osdOf(ceph, member)?.isUp === true;
}

/** Like `isServing`, but false if the host has lost the files with which it would start again. */
export function hasWorkingCopy(ceph: CephState | null, member: ObservedMember): boolean {
  return isServing(ceph, member) && (member.report === null || member.copy !== null);
}

export function hasMonitor({ monitors }: CephState, { name }: Member): boolean {
  return monitors.some((one) => one.name === name);
}

/** Returns the address that the host has now, if the pool still uses another one. */
export function newAddressOf({ address, copy, report }: ObservedMember): string | null {
  const now = report?.address ?? null;
  return copy !== null && (now !== address || now !== copy.address) ? now : null;
}

/** Returns "host a" or "hosts a and b". */
export function hostsOf(members: readonly Pick<ObservedMember, 'host'>[]): string {
  const names = members.map(({ host }) => host);
  if (names.length === 1) return `host ${names.join('')}`;
  return `hosts ${names.slice(0, -1).join(', ')} and ${names.at(-1) ?? ''}`;
}

/** Pure functions that compute how the host of a project changes its failover record. */
import { isDeepStrictEqual } from 'node:util';
import { asText } from '../../../lib/json.js';
import { ownVolumeNames } from '../../projects/front.js';
import type { Address, FailoverRecord } from '../failover-record.js';
import type { Observed } from './observation.js';

/** The containers and volumes that a project has on one host. */
export interface LocalProject extends Pick<FailoverRecord, 'name' | 'running' | 'volumes'> {
  /** The IDs of its containers. */
  readonly containers: readonly string[];
  /** The names of its containers. */
  readonly names: readonly string[];
  readonly addresses: readonly Address[];
  readonly unstarted: readonly string[];
  /** The names of the containers whose stop has lasted long enough to count. */
  readonly lastingStops: readonly string[];
  /** True if an operation has stopped containers temporarily, so they still count as running. */
  readonly isInterrupted: boolean;
  /** True if a rollback has stopped containers. The data may be older than they are already. */
  readonly isRollingBack?: boolean;
}

/** The result of the search for a standby. */
export type StandbyAssignment = Pick<
  FailoverRecord,
  'standby' | 'version' | 'sentAt' | 'problems' | 'differentFiles' | 'separations'
>;

/** The host that writes. */
export interface Writer {
  readonly node: string;
  readonly isOfCluster: (node: string) => boolean;
  readonly isAvailable: (node: string) => boolean;
  /** Returns the host to which a volume is attached; null if there is none. */
  readonly userOf: (volume: string) => string | null;
}

const MAX_FORMER_ADDRESSES = 32;

/** Leaves out the secrets. */
export function localProjectOf(observed: Observed): LocalProject {
  const { name, containers, unstarted } = observed;
  return {
    name,
    running: containers.flatMap((one) => (one.wasRunning ? one.name : [])).toSorted(),
    volumes: ownVolumeNames(observed),
    containers: containers.map(({ id }) => id).toSorted(),
    names: containers.map((one) => one.name),
    addresses: addressesOf(observed),
    unstarted,
    lastingStops: [],
    isInterrupted: false,
  };
}

/** Returns what is left of a project whose containers were all removed, as between `down` and `up`. */
export function removedProjectOf({ name, volumes }: FailoverRecord): LocalProject {
  const nothing = { running: [], containers: [], names: [], addresses: [], unstarted: [], lastingStops: [] };
  return { ...nothing, name, volumes, isInterrupted: false };
}

function addressesOf({ members, networks }: Observed): Address[] {
  const overlays = networks.filter(({ spec }) => spec.Driver === 'overlay');
  return members.flatMap(({ Name, NetworkSettings: { Networks } }) =>
    overlays
      .map(({ name: network }) => ({
        container: Name.slice(1),
        network,
        address: asText(Networks[network]?.['IPAddress']),
      }))
      .filter(({ address }) => address !== ''),
  );
}

/** Returns the fields of a record whose containers have these addresses now. */
export function withAddresses(
  { addresses: before = [], formerAddresses = [] }: FailoverRecord,
  now: readonly Address[],
): Pick<FailoverRecord, 'addresses' | 'formerAddresses'> {
  const former = [...before, ...formerAddresses].filter(
    (one) => !now.some(({ address, network }) => one.address === address && one.network === network),
  );
  return {
    addresses: unlessEmpty(now),
    formerAddresses: unlessEmpty(former.slice(0, MAX_FORMER_ADDRESSES)),
  };
}

/** Returns the containers that should run, without those whose stop does not count yet. */
export function unstoppedOf({ running, stopped = [] }: FailoverRecord): string[] {
  return running.filter((name) => !stopped.includes(name));
}

/**
 * Returns the record after a host has inspected its containers; the same object if nothing changes.
 * @param local null if the host has no such project
 */
export function withLocalProject(
  record: FailoverRecord | null,
  local: LocalProject | null,
  writer: Writer,
): FailoverRecord | null {
  const { node } = writer;
  const running = local && local.running.length > 0 ? local : null;
  if (record === null) return running && newRecord(running, node, 0);
  if (record.takeover) return record;
  if (record.node === node) return local && updated(record, local);
  if (running && (isAbandoned(record, writer) || isOfStrayCopy(record, running, writer)))
    return { ...newRecord(running, node, record.number), ...inheritedFrom(record, running, node) };
  return withNameConflict(record, node, running);
}

/** Returns the record of a project that has no standby yet. */
export function newRecord(local: LocalProject, node: string, number: number): FailoverRecord {
  const { addresses, name, running, volumes, containers } = local;
  const facts = { name, running, volumes, observed: { node, containers }, addresses: unlessEmpty(addresses) };
  return { schema: 1, ...facts, node, standby: null, version: null, problems: [], number, nameConflicts: [] };
}

/** Returns what stays true of a project that has moved to this host. The same name is not enough for that. */
function inheritedFrom(record: FailoverRecord, local: LocalProject, node: string): Partial<FailoverRecord> {
  if (!isDeepStrictEqual([record.volumes, record.stopped], [local.volumes, local.running])) return {};
  const last = lastVersionOf(record);
  return { ...withAddresses(record, local.addresses), former: last?.standby === node ? undefined : last };
}

/**
 * True if another host may take over the record. A stopped project gives up its name at once, which the move
 * of a project relies on.
 */
function isAbandoned(record: FailoverRecord, { isAvailable, isOfCluster }: Writer): boolean {
  const { node, running, version } = record;
  const isStopped = (isAvailable(node) ? unstoppedOf(record) : running).length === 0;
  return isStopped || (version === null && !isOfCluster(node));
}

/**
 * True if this host uses the volumes of the project, and the host of the record does not. The record of an
 * unavailable host changes hands only with an eviction (adoption.ts).
 */
function isOfStrayCopy(record: FailoverRecord, local: LocalProject, writer: Writer): boolean {
  const users = record.volumes.filter((name) => local.volumes.includes(name)).map(writer.userOf);
  return writer.isAvailable(record.node) && users.includes(writer.node) && !users.includes(record.node);
}

/** Returns null when the removal of all containers has lasted. */
function updated(record: FailoverRecord, now: LocalProject): FailoverRecord | null {
  const { containers, isInterrupted, lastingStops, names, unstarted, volumes } = now;
  const isWaiting = (name: string) => isInterrupted || unstarted.includes(name);
  const staying = record.running.filter((name) => isWaiting(name) || !lastingStops.includes(name));
  const running = union(now.running, staying);
  if (running.length === 0 && containers.length === 0) return null;
  const stopped = union(
    (record.stopped ?? []).filter((name) => names.includes(name)),
    record.running.filter((name) => running.includes(name) || names.includes(name)),
  ).filter((name) => !now.running.includes(name) && !(running.includes(name) && isWaiting(name)));
  // A user has asked for the former version, but this host has returned before the standby took over.
  const isWithdrawn = isOutdated(record, now) || record.version === record.former?.version;
  return unlessEqual(record, {
    ...record,
    ...withAddresses(record, now.addresses),
    ...(isWithdrawn && { version: null, former: lastVersionOf(record) }),
    running,
    stopped: unlessEmpty(stopped),
    volumes,
    observed: { node: record.node, containers },
    problems: running.length === 0 ? [] : record.problems,
    isRequested: undefined,
    ...(hasNewContainer(record, now) && { isUpdated: true }),
  });
}

/**
 * True if the bundle may not fit the data any more: the host has a new container, or is about to replace one.
 * Containers that a takeover has created match the bundle, and a prune of stopped ones changes nothing.
 */
function isOutdated(record: FailoverRecord, now: LocalProject): boolean {
  if (now.isRollingBack === true) return true;
  if (record.observed?.node !== record.node || describes(record, now)) return false;
  return hasNewContainer(record, now) || record.running.some((name) => !now.names.includes(name));
}

/** Returns the record in which each stop counts at once, for a host that shuts down. */
export function withSettledStops(record: FailoverRecord): FailoverRecord {
  return unlessEqual(record, { ...record, running: unstoppedOf(record) });
}

/** True if the host has created a container since it has last written the record. */
export function hasNewContainer({ node, observed }: FailoverRecord, now: LocalProject | null): boolean {
  return observed?.node === node && now?.containers.some((id) => !observed.containers.includes(id)) === true;
}

function describes({ observed }: FailoverRecord, { containers }: LocalProject): boolean {
  return isDeepStrictEqual(observed?.containers, containers);
}

/** @param running null unless this host runs a project with the name */
function withNameConflict(
  record: FailoverRecord,
  node: string,
  running: LocalProject | null,
): FailoverRecord {
  const listed = (nodes: readonly string[], isListed: boolean) =>
    [...nodes.filter((one) => one !== node), ...(isListed ? [node] : [])].toSorted();
  const isStray = running?.volumes.some((name) => record.volumes.includes(name)) === true;
  const strays = listed(record.strays ?? [], isStray);
  return unlessEqual(record, {
    ...record,
    nameConflicts: listed(record.nameConflicts, running !== null),
    strays: strays.length > 0 ? strays : undefined,
  });
}

/**
 * Returns the record with a standby. It returns the same object if the project has changed or left since the
 * search began.
 */
export function withAssignment(
  record: FailoverRecord | null,
  local: LocalProject,
  assignment: StandbyAssignment,
  node: string,
): FailoverRecord | null {
  if (record?.node !== node || record.takeover) return record;
  if (!describes(record, local)) return record;
  // After a failover, the record names a version that no host has been sent.
  const last = record.sentAt === undefined ? record.former : lastVersionOf(record);
  const former = assignment.version === null ? last : undefined;
  return unlessEqual(record, {
    ...record,
    differentFiles: undefined,
    separations: undefined,
    seeksStandby: undefined,
    ...assignment,
    former,
  });
}

/** Returns the newest version that a standby has, whether or not it may start that by itself. */
export function lastVersionOf(record: FailoverRecord): FailoverRecord['former'] {
  const { former, running, sentAt, standby, version } = record;
  if (standby === null || version === null) return former;
  return { standby, version, running, ...(sentAt !== undefined && { sentAt }) };
}

/**
 * Returns the record that lets the standby start its last version now, also if the project was stopped. It
 * returns the same object if there is none.
 */
export function withRequestedFailover(record: FailoverRecord): FailoverRecord {
  const last = lastVersionOf(record);
  if (last === undefined || record.takeover) return record;
  const { sentAt, standby, version } = last;
  const running = [last.running, record.running, record.stopped].find((names) => names?.length) ?? [];
  return { ...record, standby, version, sentAt, running, problems: [], isRequested: true };
}

function union(one: readonly string[], other: readonly string[]): string[] {
  return [...new Set([...one, ...other])].toSorted();
}

function unlessEmpty<Item>(items: readonly Item[]): readonly Item[] | undefined {
  return items.length > 0 ? items : undefined;
}

function unlessEqual(before: FailoverRecord, after: FailoverRecord): FailoverRecord {
  const stored = (record: FailoverRecord) =>
    Object.entries(record).filter(([, value]) => value !== undefined);
  return isDeepStrictEqual(Object.fromEntries(stored(before)), Object.fromEntries(stored(after)))
    ? before
    : after;
}

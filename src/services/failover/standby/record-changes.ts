/** Pure functions that compute how the host of a project changes its failover record. */
import { isDeepStrictEqual } from 'node:util';
import { ownVolumeNames } from '../../projects/front.js';
import type { FailoverRecord } from '../failover-record.js';
import type { Observed } from './observation.js';

/** The containers and volumes that a project has on one host. */
export interface LocalProject extends Pick<FailoverRecord, 'name' | 'running' | 'volumes'> {
  /** The IDs of its containers. */
  readonly containers: readonly string[];
  readonly unstarted: readonly string[];
  /** True if an operation has stopped containers temporarily, so they still count as running. */
  readonly isInterrupted: boolean;
}

/** The result of the search for a standby. */
export type StandbyAssignment = Pick<
  FailoverRecord,
  'standby' | 'version' | 'problems' | 'differentFiles' | 'separations'
>;

/** The host that writes. */
export interface Writer {
  readonly node: string;
  readonly isOfCluster: (node: string) => boolean;
  readonly isAvailable: (node: string) => boolean;
  /** Returns the host to which a volume is attached; null if there is none. */
  readonly userOf: (volume: string) => string | null;
}

/** Leaves out the secrets. */
export function localProjectOf(observed: Observed): LocalProject {
  const { name, containers, unstarted } = observed;
  return {
    name,
    running: containers.flatMap((one) => (one.wasRunning ? one.name : [])).toSorted(),
    volumes: ownVolumeNames(observed),
    containers: containers.map(({ id }) => id).toSorted(),
    unstarted,
    isInterrupted: false,
  };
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
    return newRecord(running, node, record.number);
  return withNameConflict(record, node, running);
}

/** Returns the record of a project that has no standby yet. */
export function newRecord(local: LocalProject, node: string, number: number): FailoverRecord {
  const { name, running, volumes, containers } = local;
  const facts = { name, running, volumes, observed: { node, containers } };
  return { schema: 1, ...facts, node, standby: null, version: null, problems: [], number, nameConflicts: [] };
}

/**
 * True if another host may take over the record. A stopped project gives up its name, which the move of a
 * project relies on.
 */
function isAbandoned({ node, running, version }: FailoverRecord, { isOfCluster }: Writer): boolean {
  return running.length === 0 || (version === null && !isOfCluster(node));
}

/**
 * True if this host uses the volumes of the project, and the host of the record does not. The record of an
 * unavailable host changes hands only with an eviction (adoption.ts).
 */
function isOfStrayCopy(record: FailoverRecord, local: LocalProject, writer: Writer): boolean {
  const users = record.volumes.filter((name) => local.volumes.includes(name)).map(writer.userOf);
  return writer.isAvailable(record.node) && users.includes(writer.node) && !users.includes(record.node);
}

function updated(record: FailoverRecord, now: LocalProject): FailoverRecord {
  const { containers, isInterrupted, unstarted, volumes } = now;
  const waiting = record.running.filter((name) => isInterrupted || unstarted.includes(name));
  const running = [...new Set([...now.running, ...waiting])].toSorted();
  // New containers invalidate the bundle: the old ones may be incompatible with the data, or use other
  // volumes. Containers that a takeover created match the bundle.
  const isOutdated = record.observed?.node === record.node && !describes(record, now);
  // A user has asked for the former version, but this host has returned before the standby took over.
  const version = isOutdated || record.version === record.former?.version ? null : record.version;
  const former =
    version === null && record.version !== null && record.standby !== null
      ? { standby: record.standby, version: record.version, running: record.running }
      : record.former;
  const problems = running.length === 0 ? [] : record.problems;
  const observed = { node: record.node, containers };
  return unlessEqual(record, { ...record, running, volumes, observed, version, former, problems });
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
  const former = assignment.version === null ? record.former : undefined;
  return unlessEqual(record, {
    ...record,
    differentFiles: undefined,
    separations: undefined,
    ...assignment,
    former,
  });
}

/**
 * Returns the record that lets the standby start the version from before an update. It returns the same
 * object if there is none.
 */
export function withFormerVersion(record: FailoverRecord): FailoverRecord {
  const { former, takeover, version } = record;
  if (former === undefined || takeover || version !== null) return record;
  const running = former.running.length > 0 ? former.running : record.running;
  return { ...record, standby: former.standby, version: former.version, running, problems: [] };
}

function unlessEqual(before: FailoverRecord, after: FailoverRecord): FailoverRecord {
  const stored = (record: FailoverRecord) =>
    Object.entries(record).filter(([, value]) => value !== undefined);
  return isDeepStrictEqual(Object.fromEntries(stored(before)), Object.fromEntries(stored(after)))
    ? before
    : after;
}

/** Pure functions that compute how the host of a project changes its failover record. */
import { isDeepStrictEqual } from 'node:util';
import { ownVolumeNames } from '../../projects/manifest.js';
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
export type StandbyAssignment = Pick<FailoverRecord, 'standby' | 'version' | 'problems'>;

/** The host that writes. */
export interface Writer {
  readonly node: string;
  readonly isOfCluster: (node: string) => boolean;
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
 * @param presence null if the host has no such project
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
  if (running && isAbandoned(record, writer)) return newRecord(running, node, record.number);
  return withNamesake(record, node, running !== null);
}

/** Returns the record of a project that has no standby yet. */
export function newRecord(local: LocalProject, node: string, number: number): FailoverRecord {
  const { name, running, volumes, containers } = local;
  const facts = { name, running, volumes, observed: { node, containers } };
  return { schema: 1, ...facts, node, standby: null, version: null, problems: [], number, namesakes: [] };
}

/**
 * True if another host may take over the record. A stopped project gives up its name, which the move of a
 * project relies on.
 */
function isAbandoned({ node, running, version }: FailoverRecord, { isOfCluster }: Writer): boolean {
  return running.length === 0 || (version === null && !isOfCluster(node));
}

function updated(record: FailoverRecord, now: LocalProject): FailoverRecord {
  const { containers, isInterrupted, unstarted, volumes } = now;
  const waiting = record.running.filter((name) => isInterrupted || unstarted.includes(name));
  const running = [...new Set([...now.running, ...waiting])].toSorted();
  // New containers invalidate the bundle: the old ones may be incompatible with the data, or use other
  // volumes. Containers that a takeover created match the bundle.
  const isOutdated = record.observed?.node === record.node && !describes(record, now);
  const version = isOutdated ? null : record.version;
  const problems = running.length === 0 ? [] : record.problems;
  const observed = { node: record.node, containers };
  return unlessEqual(record, { ...record, running, volumes, observed, version, problems });
}

/** True if the host has created a container since it has last written the record. */
export function hasNewContainer({ node, observed }: FailoverRecord, now: LocalProject | null): boolean {
  return observed?.node === node && now?.containers.some((id) => !observed.containers.includes(id)) === true;
}

function describes({ observed }: FailoverRecord, { containers }: LocalProject): boolean {
  return isDeepStrictEqual(observed?.containers, containers);
}

function withNamesake(record: FailoverRecord, node: string, isNamesake: boolean): FailoverRecord {
  const others = record.namesakes.filter((one) => one !== node);
  return unlessEqual(record, { ...record, namesakes: isNamesake ? [...others, node].toSorted() : others });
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
  return unlessEqual(record, { ...record, ...assignment });
}

function unlessEqual(before: FailoverRecord, after: FailoverRecord): FailoverRecord {
  return isDeepStrictEqual(before, after) ? before : after;
}

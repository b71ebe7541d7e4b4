/**
 * What each host tells the cluster about its projects. So any host can report their gaps, and finds the host
 * of a project, also while that one is down.
 */
import { z } from 'zod';
import type { ClusterExtension } from '../../../cluster/extension.js';
import { codec } from '../../../cluster/state/codec.js';
import { keys } from '../../../cluster/state/keys.js';
import type { RecordCache } from '../../../cluster/state/record-cache.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import { CRASH_LOOPS, crashLoopsRecord } from '../health/crash-loops.js';
import { failedUpdateShape, failureShape } from '../model/failure.js';
import { isProjectName } from '../model/name.js';
import { placeShape } from '../model/place.js';
import { projectStateShape } from '../model/state.js';
import { type HostListDeps, HostLists } from '../../../cluster/state/host-lists.js';

const PREFIX = `${keys.root}projects/`;

const summaryShape = projectStateShape
  .omit({
    databases: true,
    knownVolumes: true,
    ownDirectories: true,
    realPaths: true,
    smallDirectories: true,
    unmountedLogs: true,
  })
  .extend({
    name: z.string().refine(isProjectName),
    hasContainers: z.boolean(),
    /** Only those that can have data. */
    places: z.array(placeShape),
    failure: failureShape.optional(),
    failedUpdate: failedUpdateShape.optional(),
  });
/** One project of a host. */
export type ProjectSummary = z.infer<typeof summaryShape>;
export type ProjectRecord = ProjectSummary & { readonly node: string };

export const projectListRecord = codec('project list', { node: z.string(), projects: z.array(summaryShape) });

export const clusterExtension: ClusterExtension = {
  cachedRecords: { [PREFIX]: projectListRecord.format, [CRASH_LOOPS]: crashLoopsRecord.format },
  keysOfHost: (node) => [`${PREFIX}${node}`, `${CRASH_LOOPS}${node}`],
};

export type ProjectRecords = HostLists<ProjectSummary>;

export function createProjectRecords(deps: HostListDeps): ProjectRecords {
  return new HostLists(deps, PREFIX, projectListRecord);
}

/** Returns the projects of a host from memory, also before the service has started. */
export function readProjectRecords(cache: RecordCache, node: string): readonly ProjectSummary[] {
  const entry = cache.get(`${PREFIX}${node}`);
  return (entry && projectListRecord.decodeOrNull(entry))?.projects ?? [];
}

/** Returns the names of the openebs volumes of a project. */
export function volumesOf({ places }: Pick<ProjectSummary, 'places'>): string[] {
  return places.filter(({ kind }) => kind === 'volume').map(({ source }) => source);
}

/** False also if its only volumes are left from a removed service. These do not show where it runs. */
export function mountsVolume({ places }: Pick<ProjectSummary, 'places'>): boolean {
  return places.some(({ kind, mounts }) => kind === 'volume' && mounts.length > 0);
}

/**
 * Returns the records of the same project on other hosts. Two hosts can also have different projects with one
 * name.
 */
export function copiesOf(record: ProjectRecord, all: readonly ProjectRecord[]): ProjectRecord[] {
  const volumes = volumesOf(record);
  return all.filter(
    (other) =>
      other.node !== record.node &&
      other.name === record.name &&
      volumesOf(other).some((name) => volumes.includes(name)),
  );
}

/**
 * Returns the copy of this project whose host uses its volumes, or has used them last. Undefined if that is
 * this one. So a project has one host, and a stray copy elsewhere takes nothing over. Without volumes, it is
 * the copy that has adopted or restored the project last.
 */
export function ownerOf(
  records: VolumeRecords,
  record: ProjectRecord,
  all: readonly ProjectRecord[],
): ProjectRecord | undefined {
  if (!mountsVolume(record)) return lastAdopterOf(record, all) ?? restoredCopyOf(record, all);
  const successor = successorOf(record, all);
  const volumes = volumesOf(record).flatMap((name) => records.readableVolume(name) ?? []);
  const using = volumes.flatMap((volume) => records.usedBy(volume) ?? []);
  const users = using.length > 0 ? using : volumes.map(({ lastUse }) => lastUse?.node);
  if (!users.includes(record.node))
    return copiesOf(record, all).find(({ node }) => users.includes(node)) ?? successor;
  // A host that returns still uses the volumes that were left out of the backups.
  return successor && users.includes(successor.node) ? successor : undefined;
}

/**
 * A cut-off host may have adopted the project and lost it again, so containers outrank its number. Two hosts
 * have the same number if one was the target of a move, and the other took over from its source.
 */
function lastAdopterOf(
  { generation = 0, hasContainers, id, name, node }: ProjectRecord,
  all: readonly ProjectRecord[],
): ProjectRecord | undefined {
  const copies = all.filter((other) => other.node !== node && other.name === name && other.id === id);
  const isLater = (other: ProjectRecord) =>
    other.hasContainers === hasContainers
      ? (other.generation ?? 0) > generation
      : other.hasContainers && (other.generation ?? 0) >= generation;
  return newestOf(copies.filter(isLater));
}

/**
 * A lost host that returns has outdated data, which must not become the newest backup. A user who prefers
 * that data removes the containers of the successor. Any other copy may be only a test, so it counts only
 * while this one has no containers. A restore renews `since`.
 */
function restoredCopyOf(record: ProjectRecord, all: readonly ProjectRecord[]): ProjectRecord | undefined {
  const { hasContainers, protection } = record;
  const successor = successorOf(record, all);
  if (successor?.hasContainers) return successor;
  if (hasContainers || protection === undefined) return undefined;
  if (successor && !isRestoredAfter(record, successor)) return successor;
  return relativesOf(record, all).find(
    (other) =>
      (other.protection?.since ?? '') > protection.since &&
      (successorOf(other, [record]) === undefined || isRestoredAfter(other, record)),
  );
}

/** True if `one` was restored after `other` had taken the project over, so that it is no outdated copy. */
function isRestoredAfter(one: ProjectRecord, other: ProjectRecord): boolean {
  return (one.protection?.since ?? '') > (other.restoredAloneAt ?? '');
}

/** Returns the copy that another host has restored while the host of this protected project was away. */
export function successorOf(record: ProjectRecord, all: readonly ProjectRecord[]): ProjectRecord | undefined {
  if (record.protection === undefined) return undefined;
  return relativesOf(record, all).find(
    ({ restoredAloneAt = '' }) => restoredAloneAt > (record.restoredAloneAt ?? ''),
  );
}

/** Returns the projects of other hosts that were restored from its backups, and the one that it came from. */
function relativesOf(
  { id, lineage, name, node }: ProjectRecord,
  all: readonly ProjectRecord[],
): ProjectRecord[] {
  return all.filter(
    (other) => other.node !== node && other.name === name && other.lineage === lineage && other.id !== id,
  );
}

/** Returns the copy that the project has reached last. */
export function newestOf(copies: readonly ProjectRecord[]): ProjectRecord | undefined {
  return copies.toSorted((one, other) => (one.generation ?? 0) - (other.generation ?? 0)).at(-1);
}

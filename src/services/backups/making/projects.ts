/** Finds what belongs to a Compose project on this host, and describes it for a backup. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { inspectMembers } from '../../../docker/compose-objects.js';
import { isRunning } from '../../../docker/saved-container.js';
import { PROJECT_LABEL } from '../../../docker/container-labels.js';
import { isWithin } from '../../../lib/paths.js';
import {
  describePlace,
  findUserDisks,
  gapOf,
  isBackedUpInPlace,
  isFailingNow,
  isLinkInBackup,
  isProjectName,
  notesOnDefinition,
  ownVolumeNames,
  type Place,
  type Project,
  rejectChangedPaths,
  volumesOf,
} from '../../projects/front.js';
import type { BackupIdentity, ProjectDescription, SavedPlace } from '../format.js';
import type { BackupDeps } from '../deps.js';

/** A project on one host. */
export interface FoundProject {
  readonly name: string;
  readonly hasContainers: boolean;
  /** The host follows it, also after `down`. */
  readonly isFollowed: boolean;
  /** Names of its openebs volumes, without those that are left out. */
  readonly volumes: readonly string[];
}

/** What the backup of a project has besides its volumes. It contains secrets. */
export interface ReadProject {
  readonly description: Omit<ProjectDescription, 'volumes'>;
  /** Before the backup has stopped any container. */
  readonly health: NonNullable<BackupIdentity['health']>;
  /** Null if this host may not read its files. */
  readonly inspected: Project | null;
  /** The paths that the project names or may have, and that have no copy. One without a reason is gone. */
  readonly unreadFiles: readonly { readonly path: string; readonly reason?: string }[];
  /** What the backup does not have, for users. */
  readonly notes: readonly string[];
}

/** Describes a project, also one that this host does not have. */
export async function findProject(ctx: Ctx, deps: BackupDeps, name: string): Promise<FoundProject> {
  const { projects, node } = deps;
  const objects = await projects.observeVolumes(ctx, name);
  const record = projects.owners().find((one) => one.name === name && one.node === node);
  // After `down`, only the record says which external volumes are its own.
  const recorded = record ? volumesOf(record).filter((volume) => deps.records.readableVolume(volume)) : [];
  const leftOut = (record?.places ?? []).filter(({ isLeftOut }) => isLeftOut).map(({ source }) => source);
  return {
    name,
    hasContainers: objects.hasContainers,
    isFollowed: (await projects.findState(name)) !== null,
    volumes: [...new Set([...ownVolumeNames(objects), ...recorded])].filter((one) => !leftOut.includes(one)),
  };
}

/**
 * Returns the project of this host to which a volume belongs: by its label, its containers, or its
 * definition.
 */
export async function projectOfVolume(
  ctx: Ctx,
  deps: BackupDeps,
  volume: string,
): Promise<FoundProject | null> {
  const { engine, node, projects } = deps;
  const labeled = (await engine.inspect(ctx, 'volumes', volume))?.Labels[PROJECT_LABEL] ?? '';
  const users = (await engine.userContainers(ctx)).filter(({ volumes }) => volumes.includes(volume));
  const recorded = projects.owners().filter((one) => one.node === node && volumesOf(one).includes(volume));
  const names = [labeled, ...users.map(({ project = '' }) => project), ...recorded.map(({ name }) => name)];
  for (const name of new Set(names.filter(isProjectName))) {
    const project = await findProject(ctx, deps, name);
    if (project.volumes.includes(volume)) return project;
  }
  return null;
}

/** Reads the definition of a project, with its files as they are now, and finds its places. */
export async function readProject(ctx: Ctx, deps: BackupDeps, name: string): Promise<ReadProject> {
  const { node, records, config, projects } = deps;
  const host = records.nodeName(node);
  // With CLUSTER_API=on, root on any host is root here.
  const found = await projects.inspect(ctx, name, {
    isNamed: config.clusterApi,
    scans: true,
    readsFiles: true,
    withSecrets: true,
  });
  if (found === null)
    return withoutFiles(name, host, ownVolumeNames(await projects.observeVolumes(ctx, name)));
  rejectChangedPaths(found);
  const { definition, places, scans, state } = found;
  const { containers, deployment, networks, volumes } = definition;
  const { contents, files, images, source } = deployment;
  const saved = places.map((place): SavedPlace => {
    const type = scans.get(place.source)?.type;
    if (place.kind === 'read-only' && isInCheckout(found, place)) return { ...place, isInCheckout: true };
    if (!isBackedUpInPlace(place)) return place;
    if (type === 'untrusted link' && isLinkInBackup(found, place.source))
      return { ...place, kind: 'no data', isLink: true };
    if (
      type === 'special' ||
      (type === undefined && (place.kind === 'project files' || place.isOnlyDeclared))
    )
      return { ...place, kind: 'no data' };
    return { ...place, backup: backupNameOf(name, place, places), isFile: type === 'file' };
  });
  return {
    description: {
      schema: 1,
      name,
      host,
      configuration: {
        source,
        files: files.filter(({ copy }) => copy !== null),
        contents,
        services: null,
        volumes: deployment.volumes,
      },
      images: images.map(({ digest, id, reference }) => ({
        reference,
        id,
        digests: digest === undefined ? [] : [digest],
      })),
      objects: { containers, networks, volumes },
      places: saved,
      lineage: state.lineage,
      protection: state.protection,
      disks: { node, mountpoints: await findDisksOf(deps, found) },
    },
    health: await healthOf(ctx, deps, name),
    inspected: found,
    unreadFiles: [
      ...files.filter(({ copy }) => copy === null),
      ...(contents?.lacking ?? []).filter(({ isUntrusted }) => !isUntrusted),
    ],
    notes: [
      ...places.flatMap((place) => noteOn(found, place)),
      ...notesOnDefinition({ ...definition, deployment: { ...deployment, images: [] } }),
    ],
  };
}

/** True if a directory that backups read is on the disk at this path, or has it inside. */
export function needsDisk({ places, scans, state }: Project, mountpoint: string): boolean {
  const realPathOf = ({ source }: Place) => state.realPaths?.[source] ?? source;
  const leftOutOf = (place: Place) => [
    ...places.filter((one) => one.isLeftOut && isWithin(one.source, place.source)).map(realPathOf),
    ...(scans.get(place.source)?.omitted ?? []).map((one) => path.join(realPathOf(place), one)),
  ];
  const isInside = (place: Place) =>
    isWithin(mountpoint, realPathOf(place)) && !leftOutOf(place).some((one) => isWithin(mountpoint, one));
  return places
    .filter((place) => isBackedUpInPlace(place) && place.kind !== 'local volume')
    .some((place) => isWithin(realPathOf(place), mountpoint) || isInside(place));
}

/** The plugin mounts and unmounts its own disks, which no backup reads. */
async function findDisksOf(deps: BackupDeps, project: Project): Promise<string[]> {
  const own = [deps.paths.state, deps.config.dataDirectory].filter((one) => one !== undefined);
  return (await findUserDisks(deps))
    .filter((mountpoint) => needsDisk(project, mountpoint))
    .filter((mountpoint) => !own.some((directory) => mountpoint.startsWith(`${directory}/`)));
}

/** Only a protected project is watched. Of any other one, this moment is all that is known. */
async function healthOf(
  ctx: Ctx,
  { engine, projects }: BackupDeps,
  name: string,
): Promise<ReadProject['health']> {
  const record = projects.protectedHere().find((one) => one.name === name);
  if (record?.failure) return 'broken';
  const running = (await inspectMembers(ctx, engine, name)).filter(isRunning);
  if (running.some(isFailingNow)) return 'broken';
  return running.length > 0 ? 'working' : 'unknown';
}

function withoutFiles(name: string, host: string, volumes: string[]): ReadProject {
  const configuration = {
    source: { directory: '', files: [], envFiles: [] },
    files: [],
    services: null,
    volumes,
  };
  return {
    description: { schema: 1, name, host, configuration, images: [] },
    health: 'unknown',
    inspected: null,
    unreadFiles: [],
    notes: ['not kept: the Compose files, which no container names while the project uses an openebs volume'],
  };
}

/** True if the backup of a measured directory has all of this path. */
export function isInCheckout(
  { places, scans }: Pick<Project, 'places' | 'scans'>,
  { source }: Place,
): boolean {
  const touches = (other: string) => isWithin(source, other) || isWithin(other, source);
  return places.filter(isBackedUpInPlace).some((outer) => {
    const omitted = scans.get(outer.source)?.omitted?.map((one) => path.join(outer.source, one));
    return isWithin(source, outer.source) && omitted?.some(touches) === false;
  });
}

function noteOn(project: Project, place: Place): string[] {
  const gap = gapOf(project.definition.project, place);
  if (gap) return [`gap: ${gap.what}`];
  if (place.kind === 'read-only' && !isInCheckout(project, place))
    return [`not kept: ${place.source}, which the project only reads`];
  return place.kind === 'borrowed volume'
    ? [`not kept: ${describePlace(place)}, which the project only reads or which belongs to another one`]
    : [];
}

/**
 * Returns the name of the backups of a directory or a local volume. It stays the same if Compose replaces an
 * anonymous volume, and it is a valid name for a volume.
 * @param all the places of the project. The anonymous volumes of a service's replicas have the same key
 */
export function backupNameOf(
  project: string,
  { key, kind, source }: Pick<Place, 'key' | 'kind' | 'source'>,
  all: readonly Place[],
): string {
  if (kind === 'local volume' && key === source) return source;
  const readable = path
    .basename(key)
    .replaceAll(/[^\w.-]/g, '-')
    .slice(0, 60);
  const name = `${project}_${readable}-${createHash('sha256').update(key).digest('hex').slice(0, 6)}`;
  const before = all.filter((one) => one.kind === kind && one.key === key && one.source < source).length;
  // A restore gives a volume the name of its backup, and a replica that is added later must not get that too.
  const taken = all.filter((one) => kind === 'local volume' && one.key !== key).map((one) => one.source);
  const names = Array.from({ length: before + taken.length + 1 }, (_, index) =>
    index === 0 ? name : `${name}-${String(index + 1)}`,
  );
  return names.filter((one) => !taken.includes(one))[before] ?? name;
}

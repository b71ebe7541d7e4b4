/** What a failover adds to the needs of a project: memory, constraints, and data that outlives its host. */
import type { Ctx } from '../../../context.js';
import { placementOf } from '../../../docker/container-spec.js';
import { nameOf } from '../../../docker/containers.js';
import { AppError } from '../../../errors.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { labelsOf } from '../../../docker/container-labels.js';
import type { Placement } from '../../../lib/placement.js';
import {
  type ComposeFiles,
  isOnEveryHost,
  type Needs,
  ownVolumeNames,
  type SavedVolume,
} from '../../projects/front.js';
import { imagesUsedBy, type SavedImage } from '../../../docker/saved-container.js';
import { ownLabelsOf } from '../../../docker/compose-objects.js';
import { storingNode } from '../../../volumes/records/volume.js';
import { digestOf, namesIn } from '../../../docker/archives.js';
import { titleOf } from '../records.js';
import type { FailoverDeps } from '../deps.js';
import type { Observed } from './observation.js';
import type { StandbyRequest } from './routes.js';

/**
 * The repository of the tags that keep images on a standby. projects/snapshots/kept-images.ts explains its
 * name.
 */
export const STANDBY_IMAGES = '0.openebs/standby';
const CONSTRAINT_LABEL = 'openebs.constraint';

/** A project that is ready to be sent, unless it has problems. */
export interface Assessment {
  readonly observed: Observed;
  readonly compose: ComposeFiles;
  readonly archives: ComposeFiles['archives'];
  readonly needs: Needs;
  readonly memoryBytes: number;
  /** The conditions in the labels of its containers. */
  readonly constraints: Placement['constraints'];
  /** The hosts that store its volumes. */
  readonly storingNodes: readonly string[];
  /** Why no host can be its standby. */
  readonly problems: readonly string[];
}

/** Returns the tag that an image of this host has on a standby. */
export function standbyTagOf({ id }: SavedImage): string {
  return `${STANDBY_IMAGES}:${id.replace('sha256:', '').slice(0, 12)}`;
}

/** Packs the files of Compose for a standby. */
export async function readComposeFiles(
  ctx: Ctx,
  { bundles, projects }: FailoverDeps,
  { containers, name }: Observed,
): Promise<ComposeFiles> {
  const files = await projects.packFiles(ctx, name, containers);
  const kept = await bundles.keptFiles(name);
  const archives = new Map(files.archives);
  // A file that this host had before the project came would replace the right one on its former host.
  for (const [path, archive] of archives) if (kept[path] === (await digestOf(archive))) archives.delete(path);
  return { ...files, archives };
}

/** Reads only this host and the records; it calls no other host. */
export async function assess(
  ctx: Ctx,
  deps: FailoverDeps,
  observed: Observed,
  compose: ComposeFiles,
): Promise<Assessment> {
  const read = await deps.projects.readNeeds(ctx, observed.name, observed, compose);
  const problems = [
    ...ownProblemsOf(deps, observed),
    ...read.problems,
    ...read.needs.paths.flatMap((need) => pathProblemOf(need) ?? []),
  ];
  const records = ownVolumeNames(observed).flatMap((one) => deps.records.volume(one) ?? []);
  return {
    observed,
    compose,
    archives: new Map([...compose.archives, ...read.archives]),
    // The project does without these here, so they must not cost it its standby.
    needs: { ...read.needs, paths: read.needs.paths.filter(({ type }) => type !== 'unplugged') },
    memoryBytes: await memoryOf(ctx, deps, observed),
    constraints: await constraintsOf(ctx, deps, observed, problems),
    storingNodes: records.flatMap((one) => storingNode(one) ?? []),
    problems,
  };
}

/** @param promisedBytes the memory of the other projects that would fail over to the same host */
export async function requestOf(
  { archives, memoryBytes, needs, observed }: Assessment,
  promisedBytes: number,
): Promise<StandbyRequest> {
  const copies = Array.from(archives, async ([path, archive]) => ({ path, names: await namesIn(archive) }));
  return {
    needs,
    tags: observed.containers.flatMap(imagesUsedBy).map((image) => standbyTagOf(image)),
    copies: await Promise.all(copies),
    memoryBytes: memoryBytes + promisedBytes,
  };
}

/** Unlike a move, a failover can ask nobody whether the other host's version of a path will do. */
function pathProblemOf({ path, type }: Needs['paths'][number]): string | null {
  if (type === 'disk')
    return `it uses ${path}, which has other data on another host: put its data into an openebs volume`;
  if (type === 'writable')
    return `it can write to ${path}, which only its host has: mount it read-only, or put its data into an openebs volume`;
  if (type === 'socket')
    return `it mounts ${path}, which is a socket or a pipe of its host: put it below /run on each host`;
  return type === 'deleted' ? `it mounts ${path}, which no longer exists: put it back` : null;
}

/** Returns the problems that can be found from memory. */
function ownProblemsOf(deps: FailoverDeps, observed: Observed): string[] {
  const { labelProblems, volumes } = observed;
  const host = deps.records.nodeName(deps.node);
  const off = `the setting CLUSTER_API of host ${host} is off: run "sudo docker openebs set CLUSTER_API=on" there`;
  return [
    ...labelProblems,
    ...(deps.config.clusterApi ? [] : [off]),
    ...volumes.flatMap((volume) => volumeProblemOf(deps, observed, volume) ?? []),
  ];
}

function volumeProblemOf(deps: FailoverDeps, observed: Observed, volume: SavedVolume): string | null {
  const { name, id } = volume;
  if (id === null)
    return isOnEveryHost(volume)
      ? shareProblemOf(observed, volume)
      : foreignVolumeProblemOf(observed, volume);
  const record = deps.records.volume(name);
  if (record && storingNode(record) === deps.node)
    return `the data of volume ${name} is only on its own host: move it to a replicated pool, to Ceph or to another host with "docker openebs volume move --restart"`;
  // Two projects that share a volume could get different standbys, but only one host at a time can use it.
  const other = deps.failovers
    .all()
    .find((one) => one.name !== observed.name && one.running.length > 0 && one.volumes.includes(name));
  return other ? `${titleOf(other.name)} also uses volume ${name}: put both into one Compose project` : null;
}

/**
 * A network share cannot be fenced: a host that is only cut off from the cluster would keep writing to it.
 */
function shareProblemOf({ members }: Observed, { name, spec }: SavedVolume): string | null {
  const mounts = members.flatMap(({ Mounts }) => Mounts);
  const isWritten = mounts.some(({ Name, RW }) => Name === name && RW);
  return isWritten && spec.DriverOpts?.['type'] !== 'tmpfs'
    ? `volume ${name} is a network share, so the plugin cannot keep a lost host from writing to it: mount it read-only, or use an openebs volume`
    : null;
}

function foreignVolumeProblemOf({ members }: Observed, { name, spec }: SavedVolume): string {
  const driver = spec.Driver ?? '';
  if (driver !== 'local')
    return `volume ${name} has the driver ${driver}, so the plugin cannot keep a lost host from writing to it: use an openebs volume`;
  if (!isAnonymousVolume(name))
    return `volume ${name} is a local volume: convert it with "docker openebs volume import ${name}"`;
  const [mount = name] = members.flatMap((member) =>
    member.Mounts.filter(({ Name }) => Name === name).map((one) => `${one.Destination} of ${nameOf(member)}`),
  );
  return `${mount} is an anonymous local volume: mount an openebs volume there, or a tmpfs if its data may be lost`;
}

/** Counts the used or reserved memory. A container's limit says little about what it needs. */
async function memoryOf(ctx: Ctx, { engine }: FailoverDeps, { containers }: Observed): Promise<number> {
  let bytes = 0;
  for (const { id, spec } of containers.filter(({ wasRunning }) => wasRunning)) {
    const reserved = spec.HostConfig?.MemoryReservation ?? 0;
    bytes += Math.max(reserved, await engine.usedMemoryBytes(ctx, id).catch(() => 0));
  }
  return bytes;
}

/** @param problems gets one for each invalid label */
async function constraintsOf(
  ctx: Ctx,
  { engine }: FailoverDeps,
  { members }: Observed,
  problems: string[],
): Promise<Placement['constraints']> {
  const constraints: Placement['constraints'][number][] = [];
  for (const member of members.filter((one) => CONSTRAINT_LABEL in labelsOf(one))) {
    const Labels = await ownLabelsOf(member, (id) => engine.inspect(ctx, 'images', id));
    try {
      constraints.push(...(placementOf({ Labels })?.constraints ?? []));
    } catch (reason) {
      problems.push(`a label of ${nameOf(member)} is invalid: ${AppError.from(reason).message}`);
    }
  }
  return constraints;
}

/**
 * Determines what a local project requires of a standby, and what prevents it from running on any other host.
 */
import type { Ctx } from '../../../context.js';
import {
  usedContainersOf,
  endpointsOf,
  placementOf,
  portsOf,
  resourcesOf,
} from '../../../docker/container-spec.js';
import { nameOf } from '../../../docker/containers.js';
import type { NetworkSpec, DockerVolumeSpec } from '../../../docker/shapes.js';
import { AppError } from '../../../errors.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { labelsOf } from '../../../docker/container-labels.js';
import type { Placement } from '../../../lib/placement.js';
import { ownVolumeNames, type SavedVolume } from '../../projects/manifest.js';
import type { SavedImage, SavedNetwork } from '../../../docker/saved-container.js';
import { ownLabelsOf } from '../../projects/observation.js';
import { isOwnNetwork } from '../../projects/replacement.js';
import { isOnEveryHost } from '../../projects/move/checks.js';
import { sharedPoolsOf, storingNode } from '../../../volumes/records/volume.js';
import { titleOf } from '../records.js';
import type { StandbyDeps } from './deps.js';
import { type Archives, type ComposeFiles, needOf, readMountedFiles } from './files.js';
import type { Observed } from './observation.js';
import type { Needs, NetworkNeed } from './routes.js';

/** The repository of the tags that keep images on a standby. */
export const STANDBY_IMAGES = 'openebs-standby';
const CONSTRAINT_LABEL = 'openebs.constraint';

/** A project that is ready to be sent, unless it has problems. */
export interface Assessment {
  readonly observed: Observed;
  readonly compose: ComposeFiles;
  readonly archives: Archives;
  /** With the memory of this project alone. */
  readonly needs: Needs;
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

/** Reads only this host and the records; it calls no other host. */
export async function assess(
  ctx: Ctx,
  deps: StandbyDeps,
  observed: Observed,
  compose: ComposeFiles,
): Promise<Assessment> {
  const { name, containers, networks } = observed;
  const mounted = await readMountedFiles(ctx, deps, observed);
  const archives = new Map([...compose.archives, ...mounted.archives]);
  const problems = [...ownProblemsOf(deps, observed), ...mounted.problems];
  const records = ownVolumeNames(observed).flatMap((one) => deps.records.volume(one) ?? []);
  const needs = {
    name,
    containers: containers.map((one) => one.name),
    images: await imagesOf(ctx, deps, observed, problems),
    ports: containers.filter(({ wasRunning }) => wasRunning).flatMap(({ spec }) => portsOf(spec)),
    networks: networks.map((network) => networkNeedOf(observed, network)),
    swarmManagers: networks.some(({ spec }) => spec.Driver === 'overlay')
      ? ((await deps.engine.info(ctx)).swarm?.managers ?? [])
      : [],
    volumes: observed.volumes.map(({ name: volume, id, spec }) => ({
      name: volume,
      origin: id === null ? originOf(spec.DriverOpts) : null,
    })),
    ...engineNeedsOf(observed),
    cephPools: sharedPoolsOf(records),
    paths: mounted.needs,
    composeFiles: await Promise.all(
      Array.from(compose.archives, ([path, archive]) => needOf(path, 'file', archive)),
    ),
    copies: [...archives.keys()],
    memoryBytes: await memoryOf(ctx, deps, observed),
  };
  const constraints = await constraintsOf(ctx, deps, observed, problems);
  const storingNodes = records.flatMap((one) => storingNode(one) ?? []);
  return { observed, compose, archives, needs, constraints, storingNodes, problems };
}

/** @param problems gets one for each image that this host has lost */
async function imagesOf(
  ctx: Ctx,
  deps: StandbyDeps,
  { containers }: Observed,
  problems: string[],
): Promise<Needs['images']> {
  const images: Needs['images'][number][] = [];
  for (const { image } of new Map(containers.map((one) => [one.image.id, one])).values()) {
    const { id, reference } = image;
    const found = await deps.engine.inspect(ctx, 'images', id);
    if (found) images.push({ reference, architecture: found.Architecture, tag: standbyTagOf(image) });
    else problems.push(`its image ${reference} was removed or replaced: create its containers again`);
  }
  return images;
}

/** Returns the problems that can be found from memory. */
function ownProblemsOf(deps: StandbyDeps, observed: Observed): string[] {
  const { containers, labelProblems, volumes } = observed;
  const isMember = (key: string) => containers.some(({ id, name }) => [id, name, `/${name}`].includes(key));
  const host = deps.records.nodeName(deps.node);
  const off = `the setting CLUSTER_API of host ${host} is off: run "sudo docker openebs set CLUSTER_API=on" there`;
  return [
    ...labelProblems,
    ...(deps.sharesEngine ? [] : [off]),
    ...volumes.flatMap((volume) => volumeProblemOf(deps, observed, volume) ?? []),
    ...containers.flatMap(({ name, spec }) =>
      usedContainersOf(spec)
        .filter((key) => !isMember(key))
        .map(
          (key) =>
            `${name} uses the container ${key}, which would stay behind: put both into one Compose project`,
        ),
    ),
  ];
}

function volumeProblemOf(deps: StandbyDeps, observed: Observed, volume: SavedVolume): string | null {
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

/**
 * Identifies the source of a volume of Docker's `local` driver. It omits the option `o`, which can contain a
 * password.
 */
export function originOf(options: DockerVolumeSpec['DriverOpts']): string {
  const { device = '', type = '' } = options ?? {};
  return `${type} ${device}`;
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

/** An engine refuses a container that asks for more than it has. */
function engineNeedsOf({ containers }: Observed): Pick<Needs, 'runtimes' | 'logDrivers' | 'processors'> {
  const settings = containers.map(({ spec }) => spec.HostConfig ?? {});
  const distinct = (values: readonly string[]) => [...new Set(values)].filter((one) => one !== '');
  return {
    runtimes: distinct(settings.map(({ Runtime }) => Runtime ?? '')),
    logDrivers: distinct(settings.map(({ LogConfig }) => LogConfig?.Type ?? '')),
    processors: Math.max(0, ...containers.map(({ spec }) => resourcesOf(spec).processors ?? 0)),
  };
}

function networkNeedOf({ name: project, containers }: Observed, network: SavedNetwork): NetworkNeed {
  const { name, spec } = network;
  const addresses = containers.flatMap((one) => {
    const { IPv4Address, IPv6Address } = endpointsOf(one.spec)[name]?.IPAMConfig ?? {};
    return [IPv4Address ?? '', IPv6Address ?? ''].filter((address) => address !== '');
  });
  const driver = spec.Driver ?? '';
  return { name, isOwn: isOwnNetwork(project, network), driver, addresses, subnets: subnetsOf(spec) };
}

/** Returns the subnets of a network as the engine shows it, such as `172.18.0.0/16`. */
export function subnetsOf({ IPAM }: NetworkSpec): string[] {
  return (IPAM?.Config ?? []).map(({ Subnet }) => Subnet ?? '');
}

/** Counts the used or reserved memory. A container's limit says little about what it needs. */
async function memoryOf(ctx: Ctx, { engine }: StandbyDeps, { containers }: Observed): Promise<number> {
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
  { engine }: StandbyDeps,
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

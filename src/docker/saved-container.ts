/**
 * Turns the inspection of a container into the request that creates it again, and orders containers by their
 * dependencies.
 */
import { posix } from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../context.js';
import { asText } from '../lib/json.js';
import type { DockerClient } from './client.js';
import { DEPENDS_ON_LABEL, labelsOf, PROJECT_LABEL } from './container-labels.js';
import { usedContainersOf, serviceOf } from './container-spec.js';
import { nameOf } from './containers.js';
import { chosenMacAddressOf, mountedImageIdOf } from './hidden-settings.js';
import {
  type Container,
  type ContainerSpec,
  containerSpecShape,
  type Endpoint,
  type HostConfig,
  networkSpecShape,
} from './shapes.js';

export const savedImageShape = z.object({
  reference: z.string(),
  id: z.string(),
  /**
   * What `docker pull` takes to get this version again, such as `postgres@sha256:…`. Missing if no registry
   * is known to have it.
   */
  digest: z.string().optional(),
});
/** An image, with the reference by which a container or a project uses it. */
export type SavedImage = z.infer<typeof savedImageShape>;

export const savedContainerShape = z.object({
  id: z.string(),
  name: z.string(),
  /** Its own name if it has joined a project without a service. Empty if it is in no project. */
  service: z.string(),
  image: savedImageShape,
  /** Those of its mounts of the type `image`. */
  mountedImages: z.array(savedImageShape).optional(),
  wasRunning: z.boolean(),
  /** The body of a request that creates it again. */
  spec: containerSpecShape,
  /** The secrets and configs that Compose has copied into it, each as a tar archive. */
  copiedFiles: z.array(z.object({ path: z.string(), base64: z.string() })),
});
/** It contains secrets: it never goes into shared state or a log. */
export type SavedContainer = z.infer<typeof savedContainerShape>;

export const savedNetworkShape = z.object({ id: z.string(), name: z.string(), spec: networkSpecShape });
export type SavedNetwork = z.infer<typeof savedNetworkShape>;

/** Compose compares this label of containers and networks with its files. */
export const HASH_LABEL = 'com.docker.compose.config-hash';

/**
 * On a container that had to be created from the ID of its image: that ID, a space, and the reference. No
 * image can forge it, because none contains its own ID.
 */
const REFERENCE_LABEL = 'openebs.image';

/** Returns the request that creates a container from the ID of its image, and keeps the reference. */
export function specByImageId({ image, spec }: SavedContainer): ContainerSpec {
  const { id, reference } = image;
  if (reference === id) return { ...spec, Image: id };
  return { ...spec, Image: id, Labels: { ...spec.Labels, [REFERENCE_LABEL]: `${id} ${reference}` } };
}

/** Returns the image of a container, with the reference by which its user knows it. */
export function imageOf({ Config, Image: id }: Container): SavedImage {
  const [labeledId, labeled] = asText(Config.Labels?.[REFERENCE_LABEL]).split(' ');
  const reference = labeledId === id && Config.Image === id ? labeled : Config.Image;
  return { reference: reference ?? '', id };
}

/** Returns the images that it takes to create a container. Its own is the last. */
export function imagesUsedBy({ image, mountedImages = [] }: SavedContainer): SavedImage[] {
  return [...mountedImages, image];
}

/** The engine's description of a container does not have the digest of its image. */
export function withKnownDigest(image: SavedImage, known: readonly SavedImage[]): SavedImage {
  const same = known.find(({ id, reference }) => id === image.id && reference === image.reference);
  return { ...same, ...image };
}

/**
 * Saves a container as the engine has inspected it. The labels stay the same, so Compose takes the new
 * container for its own.
 */
export function saveContainer(inspected: Container): SavedContainer {
  const spec = {
    ...configOf(inspected),
    ...withoutReferenceLabel(inspected),
    HostConfig: hostConfigOf(inspected),
    NetworkingConfig: { EndpointsConfig: endpointsOf(inspected) },
  };
  const mountedImages = inspected.Mounts.map((mount) => ({
    reference: mount.Name,
    id: mountedImageIdOf(mount),
  })).filter(({ id }) => id !== '');
  return {
    id: inspected.Id,
    name: nameOf(inspected),
    service: serviceOf(inspected.Config) || (PROJECT_LABEL in labelsOf(inspected) ? nameOf(inspected) : ''),
    image: imageOf(inspected),
    ...(mountedImages.length > 0 && { mountedImages }),
    wasRunning: isRunning(inspected),
    spec,
    copiedFiles: [],
  };
}

/** True for an inspected container that runs, is paused, or waits for its restart. */
export function isRunning(inspected: Container | null): boolean {
  return inspected?.State.Running === true;
}

/**
 * Leaves out what the engine has filled in for this one container, and would reject or misread in a request.
 */
function configOf(inspected: Container): ContainerSpec {
  const { Hostname, Domainname, ExposedPorts, Entrypoint, ...rest } = inspected.Config;
  const { NetworkMode, UTSMode } = inspected.HostConfig;
  // Without an entrypoint in the request, the engine would use that of the image, which the user may have
  // switched off.
  const config = { ...rest, Entrypoint: (Entrypoint ?? []).length > 0 ? Entrypoint : [''] };
  if (NetworkMode?.startsWith('container:') === true) return config;
  const isChosen = Hostname !== shortIdOf(inspected) && UTSMode !== 'host';
  return { ...config, Domainname, ExposedPorts, Hostname: isChosen ? Hostname : '' };
}

/** Takes back what `specByImageId` has changed. */
function withoutReferenceLabel(inspected: Container): ContainerSpec {
  const { [REFERENCE_LABEL]: label, ...Labels } = inspected.Config.Labels ?? {};
  return label === undefined ? {} : { Image: imageOf(inspected).reference, Labels };
}

/** Names the anonymous volumes, so that the new container gets the same ones. */
function hostConfigOf({ HostConfig: hostConfig, Mounts }: Container): HostConfig {
  const volumes = Mounts.filter(({ Type }) => Type === 'volume');
  const volumeAt = (target: string) => volumes.find(({ Destination }) => isSamePath(Destination, target));
  const mounts = (hostConfig.Mounts ?? []).map((mount) => ({
    ...mount,
    Source: volumeAt(mount.Target ?? '')?.Name ?? mount.Source,
  }));
  const binds = (hostConfig.Binds ?? []).map((bind) => bind.split(':')[1] ?? '');
  const targets = [...binds, ...mounts.map(({ Target }) => Target ?? '')];
  const anonymous = volumes
    .filter(({ Destination }) => !targets.some((target) => isSamePath(target, Destination)))
    .map(({ Name, Destination, RW }) => ({
      Type: 'volume',
      Source: Name,
      Target: Destination,
      ReadOnly: !RW,
    }));
  return { ...hostConfig, Mounts: [...mounts, ...anonymous] };
}

function isSamePath(one: string, other: string): boolean {
  return posix.resolve('/', one) === posix.resolve('/', other);
}

/** The objects of one engine have IDs of 64 characters. */
const SWARM_ID = /^[0-9a-z]{25}$/;

/** Keeps what the user has asked for, without the addresses that the engine has assigned. */
function endpointsOf(inspected: Container): Record<string, Endpoint> {
  return Object.fromEntries(
    Object.entries(inspected.NetworkSettings.Networks).map(([name, endpoint]) => {
      const { Aliases, DriverOpts, GwPriority, Links, NetworkID } = endpoint;
      // In a Swarm, the engine shows an assigned address as if it were fixed. A lost host would still hold
      // it.
      const IPAMConfig = SWARM_ID.test(NetworkID ?? '') ? null : endpoint.IPAMConfig;
      const asked = {
        Aliases: chosenAliases(inspected, Aliases ?? []),
        DriverOpts,
        GwPriority,
        IPAMConfig,
        Links,
      };
      const MacAddress = chosenMacAddressOf(endpoint);
      return [name, MacAddress === '' ? asked : { ...asked, MacAddress }];
    }),
  );
}

/** The engine appends the short ID, and then the hostname unless that is an alias already. */
function chosenAliases(inspected: Container, aliases: readonly string[]): string[] {
  const shortId = shortIdOf(inspected);
  const appendsHostname = aliases.at(-2) === shortId && aliases.at(-1) === inspected.Config.Hostname;
  return (appendsHostname ? aliases.slice(0, -1) : aliases).filter((alias) => alias !== shortId);
}

function shortIdOf({ Id }: Container): string {
  return Id.slice(0, 12);
}

/**
 * Observes the network with this name or ID. The list is empty if there is none.
 * @param id its last known ID. By ID, the engine answers at once for a network that its containers use. By
 * name, it first asks its Swarm, which takes 20 s while that has no leader
 */
export async function observeNetwork(
  ctx: Ctx,
  { engine }: { readonly engine: DockerClient },
  key: string,
  id = '',
): Promise<SavedNetwork[]> {
  const byId = id === '' ? null : await engine.inspect(ctx, 'networks', id);
  const inspected = byId ?? (await engine.inspect(ctx, 'networks', key));
  if (inspected === null) return [];
  const { Id, Name, Attachable, Driver, EnableIPv4, EnableIPv6, Internal, IPAM, Labels, Options } = inspected;
  const spec = { Attachable, Driver, EnableIPv4, EnableIPv6, Internal, IPAM, Labels, Options };
  return [{ id: Id, name: Name, spec }];
}

/** Replaces the IDs of other containers in `--network`, `--pid`, `--ipc` and `--volumes-from`. */
export function withNewIds(spec: ContainerSpec, newIds: ReadonlyMap<string, string>): ContainerSpec {
  const replace = (text: string) => text.replace(/[0-9a-f]{64}/, (id) => newIds.get(id) ?? id);
  const { IpcMode, NetworkMode, PidMode, VolumesFrom } = spec.HostConfig ?? {};
  return {
    ...spec,
    HostConfig: {
      ...spec.HostConfig,
      IpcMode: replace(IpcMode ?? ''),
      NetworkMode: replace(NetworkMode ?? ''),
      PidMode: replace(PidMode ?? ''),
      VolumesFrom: (VolumesFrom ?? []).map(replace),
    },
  };
}

/** A container that must run before another one starts. */
export interface Dependency {
  readonly container: SavedContainer;
  readonly mustBeHealthy: boolean;
}

/** True if Compose has written the dependencies of the container into a label, even that there are none. */
export function declaresDependencies({ spec }: SavedContainer): boolean {
  return spec.Labels?.[DEPENDS_ON_LABEL] !== undefined;
}

/** True if a container shares a namespace or the volumes of another one, or has a link to it. */
export function uses({ spec }: SavedContainer, { id, name }: SavedContainer): boolean {
  return usedContainersOf(spec).some((key) => [id, name, `/${name}`].includes(key));
}

/** Returns the containers among `others` that a container depends on. */
export function dependenciesOf(dependant: SavedContainer, others: readonly SavedContainer[]): Dependency[] {
  const entries = (dependant.spec.Labels?.[DEPENDS_ON_LABEL] ?? '')
    .split(',')
    .filter((entry) => entry !== '')
    .map((entry) => entry.split(':'));
  return others.flatMap((container) => {
    const entry = entries.find(([service]) => service === container.service);
    if (!entry && !uses(dependant, container)) return [];
    return {
      container,
      mustBeHealthy: entry?.[1] === 'service_healthy',
    };
  });
}

/** Puts each container after those that it depends on. Otherwise, and in a cycle, the order stays. */
export function inDependencyOrder<T extends SavedContainer>(containers: readonly T[]): T[] {
  const visited = new Set<T>();
  const ordered: T[] = [];
  const visit = (container: T) => {
    if (visited.has(container)) return;
    visited.add(container);
    const needed = new Set(dependenciesOf(container, containers).map((one) => one.container));
    for (const other of containers) if (needed.has(other)) visit(other);
    ordered.push(container);
  };
  containers.forEach(visit);
  return ordered;
}

/** Adds those of `all` that use one of the containers, also through others. */
export function withDependantsOf<T extends SavedContainer>(some: readonly T[], all: readonly T[]): T[] {
  const more = all.filter((one) => !some.includes(one) && some.some((other) => uses(one, other)));
  return more.length === 0 ? [...some] : withDependantsOf([...some, ...more], all);
}

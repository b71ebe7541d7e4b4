/** What a project requires of any host that is to run it. */
import { z } from 'zod';
import { endpointsOf, portsOf, resourcesOf } from '../../../docker/container-spec.js';
import type { ContainerSpec, DockerVolumeSpec } from '../../../docker/shapes.js';
import { asText } from '../../../lib/json.js';
import type { ProjectObjects, SavedVolume } from '../model/definition.js';
import { networkNeedOf, networkNeedShape } from './networks.js';
import { pathNeedShape, pathNeedsOf } from './paths.js';

const texts = z.array(z.string()).readonly();

export const needsShape = z.object({
  project: z.string(),
  containers: texts,
  images: z.array(z.object({ reference: z.string(), architecture: z.string() })),
  ports: z.array(z.object({ address: z.string(), port: z.int().min(1).max(65_535), protocol: z.string() })),
  networks: z.array(networkNeedShape),
  /** The node IDs of the managers of the Swarm that has its overlay networks. Null: any Swarm will do. */
  swarmManagers: texts.nullable(),
  /** Only a volume of Docker's `local` driver has an origin. */
  volumes: z.array(z.object({ name: z.string(), origin: z.string().nullable() })),
  cephPools: texts,
  runtimes: texts,
  /** What an older engine would refuse or ignore, with the first version that has it. */
  features: z.array(z.object({ name: z.string(), version: z.string() })).optional(),
  drivers: z.object({ log: texts, network: texts, volume: texts }),
  /** The highest limit of one container. */
  processors: z.number(),
  /** The highest number in the `cpuset` of a container. The first processor has the number 0. */
  lastProcessor: z.number(),
  paths: z.array(pathNeedShape),
});
/** Each candidate for a standby receives it, so it contains no secrets. */
export type Needs = z.infer<typeof needsShape>;

const NEWER_FEATURES = [
  { name: 'a MAC address in a further network', version: '25.0', isUsedBy: hasFurtherMacAddress },
  { name: 'a subpath of a volume', version: '26.0', isUsedBy: hasSubpath },
  { name: 'a mount of an image', version: '28.0', isUsedBy: mountsImage },
];

function hasFurtherMacAddress(spec: ContainerSpec): boolean {
  return Object.entries(endpointsOf(spec)).some(
    ([network, endpoint]) => network !== spec.HostConfig?.NetworkMode && 'MacAddress' in endpoint,
  );
}

function hasSubpath({ HostConfig }: ContainerSpec): boolean {
  return (HostConfig?.Mounts ?? []).some(({ VolumeOptions }) => asText(VolumeOptions?.['Subpath']) !== '');
}

function mountsImage({ HostConfig }: ContainerSpec): boolean {
  return (HostConfig?.Mounts ?? []).some(({ Type }) => Type === 'image');
}

/** Returns what follows from the objects alone. `Preflight.readNeeds` adds what only their host knows. */
export function needsOf(project: string, { containers, networks, volumes }: ProjectObjects): Needs {
  const specs = containers.map(({ spec }) => spec);
  const settings = specs.map(({ HostConfig }) => HostConfig ?? {});
  const networkNeeds = networks.map((network) => networkNeedOf(project, specs, network));
  const neededVolumes = volumes.filter(({ id, isMounted }) => id !== null || isMounted);
  const pinnedProcessors = settings.flatMap(({ CpusetCpus }) => CpusetCpus?.match(/\d+/g) ?? []);
  return {
    project,
    containers: containers.map(({ name }) => name),
    images: [],
    ports: containers.filter(({ wasRunning }) => wasRunning).flatMap(({ spec }) => portsOf(spec)),
    networks: networkNeeds,
    swarmManagers: null,
    volumes: neededVolumes.map(({ name, spec }) => ({
      name,
      origin: spec.Driver === 'local' ? originOf(spec.DriverOpts) : null,
    })),
    cephPools: [],
    runtimes: distinct(settings.map(({ Runtime }) => Runtime)),
    features: NEWER_FEATURES.filter(({ isUsedBy }) => specs.some(isUsedBy)).map(({ name, version }) => ({
      name,
      version,
    })),
    drivers: {
      log: distinct(settings.map(({ LogConfig }) => LogConfig?.Type)),
      network: distinct(networkNeeds.filter(({ isOwn }) => isOwn).map(({ driver }) => driver)),
      volume: distinct(neededVolumes.filter(({ id }) => id === null).map(({ spec }) => spec.Driver)),
    },
    processors: Math.max(0, ...specs.map((spec) => resourcesOf(spec).processors ?? 0)),
    lastProcessor: Math.max(0, ...pinnedProcessors.map(Number)),
    paths: pathNeedsOf(
      specs,
      volumes.flatMap(({ id, path }) => (id === null ? [] : (path ?? []))),
    ),
  };
}

/**
 * Returns the needs of a project whose host cannot be asked. They leave out the images, which the new host
 * pulls, and the pools and paths with data, which a restore fills.
 */
export function needsOfBackup(project: string, objects: ProjectObjects): Needs {
  const needs = needsOf(project, objects);
  return { ...needs, paths: needs.paths.filter(({ type }) => type === 'system' || type === 'disk') };
}

function distinct(names: readonly (string | null | undefined)[]): string[] {
  return [...new Set(names.map(asText))].filter((name) => name !== '');
}

/**
 * Identifies the source of a volume of Docker's `local` driver. It omits the option `o`, which can contain a
 * password.
 */
export function originOf(options: DockerVolumeSpec['DriverOpts']): string {
  const { device = '', type = '' } = options ?? {};
  return `${type} ${device}`;
}

/** True for a volume of Docker's own driver that keeps no data on its host. */
export function isOnEveryHost({ spec: { Driver, DriverOpts } }: SavedVolume): boolean {
  const { device = '', type } = DriverOpts ?? {};
  // The device of NFS or CIFS names a server: `:/path`, `//server/share`.
  return Driver === 'local' && (type === 'tmpfs' || /^(\/\/|[^/]*:)/.test(device));
}

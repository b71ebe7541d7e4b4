/** Reads the body of a request to create a container. */
import { posix } from 'node:path';
import { NUMBER_LABEL, PROJECT_LABEL } from './container-labels.js';
import { asList, asObject, asText, parseJson } from '../lib/json.js';
import { anywhere, parsePlacement, type Placement, placementOptions } from '../lib/placement.js';
import { type ContainerSpec, containerSpecShape, type Endpoint } from './shapes.js';

/** The grace period of a container without `StopTimeout`. */
export const DEFAULT_STOP_SECONDS = 10;

export function parseContainerSpec(body: string): ContainerSpec {
  return containerSpecShape.parse(asObject(parseJson(body)));
}

/** The container's Compose project; empty: none. */
export const projectOf = (spec: Pick<ContainerSpec, 'Labels'>) => spec.Labels?.[PROJECT_LABEL] ?? '';

/** The service of a Compose project; empty: none. */
export const serviceOf = (spec: Pick<ContainerSpec, 'Labels'>) =>
  spec.Labels?.['com.docker.compose.service'] ?? '';

/** Which replica of its service the container is. */
export const numberOf = (spec: Pick<ContainerSpec, 'Labels'>) => spec.Labels?.[NUMBER_LABEL] ?? '1';

/** True for a container of `compose run`. */
export const isOneOff = (spec: Pick<ContainerSpec, 'Labels'>) =>
  spec.Labels?.['com.docker.compose.oneoff'] === 'True';

/**
 * True for a container in which Compose runs a hook such as `pre_start`. Before version 5.5.1, only its lack
 * of a hash and of a directory shows that.
 */
export function isHook({ Labels }: Pick<ContainerSpec, 'Labels'>): boolean {
  const has = (name: string) => Labels?.[`com.docker.compose.${name}`] !== undefined;
  const isOfService = has('config-hash') || has('project.working_dir');
  return has('service') && has('version') && !isOfService && !isOneOff({ Labels });
}

/** No configuration has this hash, so each `up` replaces a container with it. */
export const PLACEHOLDER_HASH = 'openebs-placeholder';

/** True for a container that only holds the restored anonymous volumes of a service until its next `up`. */
export const isPlaceholder = (spec: Pick<ContainerSpec, 'Labels'>) =>
  spec.Labels?.['com.docker.compose.config-hash'] === PLACEHOLDER_HASH;

/** True for a container that has the labels of a project, but is no part of it. */
export const isTransient = (spec: Pick<ContainerSpec, 'Labels'>) =>
  isOneOff(spec) || isHook(spec) || isPlaceholder(spec);

function placementOptionsOf(spec: ContainerSpec): (readonly [option: string, value: string])[] {
  const options = placementOptions.map(
    (option) => [option, spec.Labels?.[`openebs.${option}`] ?? ''] as const,
  );
  return options.filter(([, value]) => value !== '');
}

/** The labels that restrict the choice of the host, as one text to compare. Empty if there are none. */
export function placementLabelsOf(spec: ContainerSpec): string {
  return placementOptionsOf(spec)
    .map((pair) => pair.join('='))
    .join(' ');
}

/**
 * Reads where the container may run from its labels. Returns null if no label restricts the choice.
 * @throws AppError `invalid_argument` for a label with an invalid value
 */
export function placementOf(spec: ContainerSpec): Placement | null {
  const options = placementOptionsOf(spec);
  return options.length === 0 ? null : (parsePlacement(Object.fromEntries(options), []) ?? anywhere);
}

export function hasHealthCheck(spec: ContainerSpec): boolean {
  const [kind = 'NONE'] = asList(asObject(spec['Healthcheck'])['Test']);
  return kind !== 'NONE';
}

/** The other containers that the container uses. */
export function usedContainersOf(spec: Pick<ContainerSpec, 'HostConfig'>): string[] {
  const { IpcMode, Links, NetworkMode, PidMode, VolumesFrom } = spec.HostConfig ?? {};
  const modes = [NetworkMode, IpcMode, PidMode].map((mode) => /^container:(.+)$/.exec(mode ?? '')?.[1] ?? '');
  const others = [...(VolumesFrom ?? []), ...(Links ?? [])].map((text) => text.split(':')[0] ?? '');
  return [...new Set([...modes, ...others].filter((name) => name !== ''))];
}

/** A mount that a container asks for. Its paths are absolute, and have no slash at their end. */
export interface SpecMount {
  /** `bind` or `volume`. */
  readonly type: string;
  /** A path of the host, or the name of a volume. */
  readonly source: string;
  readonly target: string;
  readonly isReadOnly: boolean;
}

/**
 * The mounts that have a source, from both `-v` (Binds) and `--mount` (Mounts). Anonymous volumes have none.
 */
export function mountsOf(spec: ContainerSpec): SpecMount[] {
  const { Binds, Mounts } = spec.HostConfig ?? {};
  const binds = (Binds ?? []).map((text) => {
    const [source = '', target = '', options = ''] = text.split(':');
    return {
      type: source.startsWith('/') ? 'bind' : 'volume',
      source: text.includes(':') ? source : '',
      target,
      isReadOnly: options.split(',').includes('ro'),
    };
  });
  const mounts = (Mounts ?? []).map(({ Type, Source, Target, ReadOnly }) => ({
    type: Type ?? '',
    source: Source ?? '',
    target: Target ?? '',
    isReadOnly: ReadOnly === true,
  }));
  return [...binds, ...mounts]
    .filter(({ source }) => source !== '')
    .map((mount) => ({
      ...mount,
      source: mount.type === 'bind' ? posix.resolve('/', mount.source) : mount.source,
      target: posix.resolve('/', mount.target),
    }));
}

function sourcesOf(spec: ContainerSpec, type: 'bind' | 'volume'): string[] {
  return mountsOf(spec)
    .filter((mount) => mount.type === type)
    .map(({ source }) => source);
}

/** The named volumes that the container mounts. */
export function volumesOf(spec: ContainerSpec): string[] {
  return sourcesOf(spec, 'volume');
}

/** Paths that do not tie a container to a host: every host has them, and any host's version will do. */
const SAME_EVERYWHERE =
  /^\/(etc\/(localtime|timezone|ssl\/certs)|usr\/share\/(zoneinfo|ca-certificates)|dev\/(null|zero|u?random|shm)|proc|sys)(\/|$)/;

/** The sources of the container's bind mounts, except those that every host has. */
export function boundPathsOf(spec: ContainerSpec): string[] {
  return sourcesOf(spec, 'bind').filter((source) => !SAME_EVERYWHERE.test(source));
}

/** The sources of the bind mounts to which the container can write. */
export function writablePathsOf(spec: ContainerSpec): string[] {
  return mountsOf(spec)
    .filter(({ type, isReadOnly }) => type === 'bind' && !isReadOnly)
    .map(({ source }) => source);
}

/** The devices of `--gpus` have no path, so `pathsOf` returns this word for them. */
export const GRAPHICS_CARD = 'gpus';

/** The files, directories and devices of its host that the container uses. */
export function pathsOf(spec: ContainerSpec): string[] {
  const hasRequests = (spec.HostConfig?.DeviceRequests ?? []).length > 0;
  return [...boundPathsOf(spec), ...devicesOf(spec), ...(hasRequests ? [GRAPHICS_CARD] : [])];
}

/** The devices that the container gets. */
export function devicesOf(spec: ContainerSpec): string[] {
  return (spec.HostConfig?.Devices ?? []).map(({ PathOnHost }) => PathOnHost ?? '');
}

/** The disks on which the container has a limit or a weight. It cannot start without them. */
export function throttledDisksOf({ HostConfig }: ContainerSpec): string[] {
  return Object.entries(HostConfig ?? {})
    .flatMap(([key, limits]) => (key.startsWith('Blkio') ? asList(limits) : []))
    .map((limit) => asText(asObject(limit)['Path']));
}

/** Network modes that every engine has, so that they do not tie a container to a host. */
const BUILT_IN_NETWORK = /^(|default|bridge|host|none|nat|container:.*)$/;

/** The settings of the container in each network, by the name or ID of the network. */
export function endpointsOf(spec: ContainerSpec): Readonly<Record<string, Endpoint>> {
  return spec.NetworkingConfig?.EndpointsConfig ?? {};
}

/** The networks that the container joins, except those that every engine has. */
export function networksOf(spec: ContainerSpec): string[] {
  const names = [spec.HostConfig?.NetworkMode ?? '', ...Object.keys(endpointsOf(spec))];
  return [...new Set(names)].filter((name) => !BUILT_IN_NETWORK.test(name));
}

/** What a container reserves on its host. */
export interface Resources {
  readonly ports: readonly number[];
  readonly memoryBytes?: number;
  readonly processors?: number;
}

/** The ports, memory and processors that the container reserves on its host. */
export function resourcesOf(spec: ContainerSpec): Resources {
  const { Memory, NanoCpus } = spec.HostConfig ?? {};
  return {
    ports: portsOf(spec).map(({ port }) => port),
    ...(Number(Memory) > 0 && { memoryBytes: Number(Memory) }),
    ...(Number(NanoCpus) > 0 && { processors: Number(NanoCpus) / 1e9 }),
  };
}

/** A port of its host that a container publishes. */
export interface PublishedPort {
  /** Empty: all addresses. */
  readonly address: string;
  readonly port: number;
  /** Such as `tcp`. */
  readonly protocol: string;
}

/** The ports that the container publishes, except those that the engine chooses. */
export function portsOf(spec: ContainerSpec): PublishedPort[] {
  const ports = Object.entries(spec.HostConfig?.PortBindings ?? {}).flatMap(([inside, bindings]) =>
    (bindings ?? []).map(({ HostIp, HostPort }) => ({
      address: HostIp ?? '',
      port: Number(HostPort),
      protocol: inside.split('/')[1] ?? 'tcp',
    })),
  );
  return ports.filter(({ port }) => port > 0);
}

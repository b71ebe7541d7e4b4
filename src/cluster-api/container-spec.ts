/** Reads the body of a request to create a container. */
import { posix } from 'node:path';
import { PROJECT_LABEL } from '../docker/containers.js';
import { asObject, asText, type JsonObject } from '../lib/json.js';
import { anywhere, parsePlacement, type Placement, placementOptions } from '../lib/placement.js';
import type { Needs } from '../scheduler/scheduler.js';

/** The body of a request to create a container. */
export type ContainerSpec = JsonObject;

export const projectOf = (spec: ContainerSpec) => asText(asObject(spec['Labels'])[PROJECT_LABEL]);

/** The service of a Compose project; empty: none. */
export const serviceOf = (spec: ContainerSpec) =>
  asText(asObject(spec['Labels'])['com.docker.compose.service']);

/** True for a container of `compose run`. */
export const isOneOff = (spec: ContainerSpec) =>
  asObject(spec['Labels'])['com.docker.compose.oneoff'] === 'True';

function placementOptionsOf(spec: ContainerSpec): (readonly [option: string, value: string])[] {
  const labels = asObject(spec['Labels']);
  const options = placementOptions.map((option) => [option, asText(labels[`openebs.${option}`])] as const);
  return options.filter(([, value]) => value !== '');
}

/** The labels that restrict the choice, as one text to compare. Empty if there are none. */
export function placementLabelsOf(spec: ContainerSpec): string {
  return placementOptionsOf(spec)
    .map((pair) => pair.join('='))
    .join(' ');
}

/** Null if no label restricts the choice. @throws `invalid_argument` */
export function placementOf(spec: ContainerSpec): Placement | null {
  const options = placementOptionsOf(spec);
  return options.length === 0 ? null : (parsePlacement(Object.fromEntries(options), []) ?? anywhere);
}

function texts(value: unknown): string[] {
  return Array.isArray(value) ? value.map(asText).filter((text) => text !== '') : [];
}

/** The other containers that the container uses. */
export function containersOf(spec: ContainerSpec): string[] {
  const { IpcMode, Links, NetworkMode, PidMode, VolumesFrom } = asObject(spec['HostConfig']);
  const modes = [NetworkMode, IpcMode, PidMode].map(
    (mode) => /^container:(.+)$/.exec(asText(mode))?.[1] ?? '',
  );
  const others = [...texts(VolumesFrom), ...texts(Links)].map((text) => text.split(':')[0] ?? '');
  return [...new Set([...modes, ...others].filter((name) => name !== ''))];
}

type Change = (value: unknown) => unknown;

const withoutHost: Change = (value) => {
  if (Array.isArray(value)) return value.map(withoutHost);
  return typeof value === 'string' ? value.replace(/^((?:container:)?[^:@/]+)@[^:]+/, '$1') : value;
};

/** Changes these fields of an object, if it has them. */
const inFields =
  (changes: Readonly<Record<string, Change>>): Change =>
  (value) => {
    if (Array.isArray(value)) return value.map(inFields(changes));
    if (typeof value !== 'object' || value === null) return value;
    return Object.fromEntries(Object.entries(value).map(([key, one]) => [key, changes[key]?.(one) ?? one]));
  };

const inKeys: Change = (value) =>
  Object.fromEntries(Object.entries(asObject(value)).map(([key, one]) => [withoutHost(key), one]));

const inSpec = inFields({
  HostConfig: inFields({
    ...{ Binds: withoutHost, Mounts: inFields({ Source: withoutHost }), VolumesFrom: withoutHost },
    ...{ IpcMode: withoutHost, Links: withoutHost, NetworkMode: withoutHost, PidMode: withoutHost },
  }),
  NetworkingConfig: inFields({ EndpointsConfig: inKeys }),
});

/** Removes the host from names such as `web@node-2`: the engine there does not know it. */
export function withoutHosts(spec: ContainerSpec): ContainerSpec {
  return asObject(inSpec(spec));
}

interface Mount {
  readonly type: string;
  readonly source: string;
}

function mountsOf(spec: ContainerSpec): Mount[] {
  const { Binds, Mounts } = asObject(spec['HostConfig']);
  const binds = texts(Binds).map((text) => {
    const [source = ''] = text.split(':');
    return { type: source.startsWith('/') ? 'bind' : 'volume', source: text.includes(':') ? source : '' };
  });
  const mounts = (Array.isArray(Mounts) ? Mounts : []).map((mount) => {
    const { Type, Source } = asObject(mount);
    return { type: asText(Type), source: asText(Source) };
  });
  return [...binds, ...mounts].filter(({ source }) => source !== '');
}

const sourcesOf = (wanted: string) => (spec: ContainerSpec) =>
  mountsOf(spec).flatMap(({ type, source }) => (type === wanted ? [source] : []));
const bindSourcesOf = sourcesOf('bind');
export const volumesOf = sourcesOf('volume');

/** These are the same on every host, or those of the host that runs the container. */
const SAME_EVERYWHERE =
  /^\/(etc\/(localtime|timezone|ssl\/certs)|usr\/share\/(zoneinfo|ca-certificates)|dev\/(null|zero|u?random|shm)|proc|sys)(\/|$)/;

/** Stands among the paths for the devices of `--gpus`, which have none. */
export const GRAPHICS_CARD = 'gpus';

/** The files, directories and devices of its host that the container uses. */
export function pathsOf(spec: ContainerSpec): string[] {
  const { Devices, DeviceRequests } = asObject(spec['HostConfig']);
  const mounted = bindSourcesOf(spec)
    .map((source) => posix.resolve('/', source))
    .filter((source) => !SAME_EVERYWHERE.test(source));
  const devices = (Array.isArray(Devices) ? Devices : []).map((one) => asText(asObject(one)['PathOnHost']));
  const hasRequests = Array.isArray(DeviceRequests) && DeviceRequests.length > 0;
  return [...mounted, ...devices, ...(hasRequests ? [GRAPHICS_CARD] : [])];
}

/** Each engine has these itself. */
const EVERYWHERE = /^(|default|bridge|host|none|nat|container:.*)$/;

export function networksOf(spec: ContainerSpec): string[] {
  const { EndpointsConfig } = asObject(spec['NetworkingConfig']);
  const { NetworkMode } = asObject(spec['HostConfig']);
  const names = [asText(NetworkMode), ...Object.keys(asObject(EndpointsConfig))];
  return [...new Set(names)].filter((name) => !EVERYWHERE.test(name));
}

/** What the container takes away from others on its host. */
export function resourcesOf(spec: ContainerSpec): Needs {
  const { Memory, NanoCpus } = asObject(spec['HostConfig']);
  return {
    ports: publishedPorts(spec),
    ...(Number(Memory) > 0 && { memoryBytes: Number(Memory) }),
    ...(Number(NanoCpus) > 0 && { processors: Number(NanoCpus) / 1e9 }),
  };
}

function publishedPorts(spec: ContainerSpec): number[] {
  const { PortBindings } = asObject(spec['HostConfig']);
  const bindings = Object.values(asObject(PortBindings)).flat();
  return bindings.map((binding) => Number(asObject(binding)['HostPort'])).filter((port) => port > 0);
}

/**
 * Turns the containers of a backup into ones that can reach nothing, and that nothing reaches. Pure.
 *
 * INVARIANT: a new container gets only the fields that this file names. The repository is untrusted, and
 * Docker gains new ways out of a container with each version.
 */
import { DEPENDS_ON_LABEL } from '../../../docker/container-labels.js';
import { mountsOf, serviceOf, usedContainersOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { asList, asObject, asText, type JsonObject } from '../../../lib/json.js';

/** Each container and the network of a rehearsal have the ID of its operation in this label. */
export const REHEARSAL_LABEL = 'openebs.rehearsal';

/** Without an address on the bridge, the host is not in the network. */
export const NETWORK_SPEC = {
  Driver: 'bridge',
  Internal: true,
  EnableIPv6: false,
  CheckDuplicate: true,
  Options: { 'com.docker.network.bridge.inhibit_ipv4': 'true' },
};

/** They change only the container itself. Docker gives most of them by default. */
const HARMLESS_CAPABILITIES =
  /^(CAP_)?(AUDIT_WRITE|CHOWN|DAC_OVERRIDE|FOWNER|FSETID|IPC_LOCK|KILL|MKNOD|NET_ADMIN|NET_BIND_SERVICE|NET_RAW|SETFCAP|SETGID|SETPCAP|SETUID|SYS_CHROOT|SYS_NICE)$/i;
const OF_PROCESS = [
  'Cmd',
  'Domainname',
  'Entrypoint',
  'Env',
  'Healthcheck',
  'Hostname',
  'OpenStdin',
  'StopSignal',
  'Tty',
  'User',
  'WorkingDir',
];
const OF_RESOURCES = [
  'CapAdd',
  'CapDrop',
  'GroupAdd',
  'Init',
  'Memory',
  'NanoCpus',
  'ReadonlyRootfs',
  'ShmSize',
  'Ulimits',
];
/** These keep the rehearsal out of the registrator, Traefik and Watchtower, whatever its image says. */
const UNLISTED = {
  SERVICE_IGNORE: 'true',
  'traefik.enable': 'false',
  'com.centurylinklabs.watchtower.enable': 'false',
};

/** Returns why a container cannot run confined, such as `it is privileged`; null if it can. */
export function obstacleOf({ spec }: SavedContainer): string | null {
  const host = spec.HostConfig ?? {};
  const capability = asList(host['CapAdd'])
    .map(asText)
    .find((name) => !HARMLESS_CAPABILITIES.test(name));
  if (host['Privileged'] === true) return 'it is privileged';
  if (host.NetworkMode === 'host') return 'it uses the network of its host';
  if (host.PidMode === 'host') return 'it sees the processes of its host';
  if ((host.Devices ?? []).length + (host.DeviceRequests ?? []).length > 0) return 'it uses devices';
  if (capability !== undefined) return `it needs the capability ${capability}`;
  const socket = mountsOf(spec).find(({ source, type }) => type === 'bind' && source.endsWith('.sock'));
  return socket ? `it uses ${socket.source}` : null;
}

/** The restored copy of a volume or a path. */
export interface Copy {
  /** On the host. */
  readonly path: string;
  readonly isReadOnly: boolean;
}

/** The surroundings of one rehearsal. */
export interface Confinement {
  readonly operation: string;
  readonly network: string;
  /** All containers that start. */
  readonly containers: readonly SavedContainer[];
  /** Returns null if the backup has none. */
  readonly copyOf: (source: string) => Copy | null;
  /** True for a path of the system, such as /etc/localtime. */
  readonly isOfHost: (source: string) => boolean;
}

export function nameInRehearsal(
  { operation }: Pick<Confinement, 'operation'>,
  { name }: SavedContainer,
): string {
  return `openebs-rehearsal-${operation}-${name.replaceAll(/[^\w.-]/g, '-')}`;
}

/**
 * Returns the container whose network this one shares; null if it has its own, undefined if that one is
 * missing.
 */
export function networkOwnerOf(
  { spec }: SavedContainer,
  all: readonly SavedContainer[],
): SavedContainer | null | undefined {
  const [key] = usedContainersOf({ HostConfig: { NetworkMode: spec.HostConfig?.NetworkMode } });
  return key === undefined ? null : all.find(({ id, name }) => [id, name].includes(key));
}

/** Returns the request that creates the container. */
export function confinedSpec(
  confinement: Confinement,
  container: SavedContainer,
  image: string,
): ContainerSpec {
  const { containers, network, operation } = confinement;
  const { spec } = container;
  const owner = networkOwnerOf(container, containers);
  const aliases = Object.values(spec.NetworkingConfig?.EndpointsConfig ?? {}).flatMap(
    ({ Aliases }) => Aliases ?? [],
  );
  const Aliases = [...new Set([serviceOf(spec), container.name, ...aliases])].filter((alias) => alias !== '');
  const inMemory = (spec.HostConfig?.Mounts ?? [])
    .filter(({ Type }) => Type === 'tmpfs')
    .map(({ Target }) => ({ Type: 'tmpfs', Target }));
  return {
    ...only(spec, OF_PROCESS),
    Image: image,
    Labels: { ...UNLISTED, [REHEARSAL_LABEL]: operation },
    StopTimeout: 1,
    HostConfig: {
      ...only(spec.HostConfig ?? {}, OF_RESOURCES),
      Mounts: [...mountsFor(confinement, spec), ...inMemory],
      Tmpfs: Object.fromEntries(
        Object.keys(asObject(spec.HostConfig?.['Tmpfs'])).map((target) => [target, 'exec,mode=1777']),
      ),
      // Engines before version 26 forward the queries of an internal network to the host's servers.
      ...(owner
        ? { NetworkMode: `container:${nameInRehearsal(confinement, owner)}` }
        : { NetworkMode: network, Dns: ['127.0.0.1'] }),
      // Many applications exit until their database answers.
      RestartPolicy: { Name: 'on-failure' },
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
      // The copies are on a volume that SELinux has not labeled for containers.
      SecurityOpt: ['label=disable'],
      OomScoreAdj: 1000,
      CpuShares: 256,
    },
    ...(!owner && { NetworkingConfig: { EndpointsConfig: { [network]: { Aliases } } } }),
  };
}

/** Returns what `startContainers` needs to keep Compose's order. */
export function forStart(confinement: Confinement, container: SavedContainer): SavedContainer {
  const owner = networkOwnerOf(container, confinement.containers);
  const spec = {
    Labels: { [DEPENDS_ON_LABEL]: container.spec.Labels?.[DEPENDS_ON_LABEL] ?? '' },
    HostConfig: { NetworkMode: owner ? `container:${nameInRehearsal(confinement, owner)}` : '' },
  };
  return { ...container, name: nameInRehearsal(confinement, container), wasRunning: true, spec };
}

/** A place that the backup does not have is empty, and in memory. */
function mountsFor({ copyOf, isOfHost }: Confinement, spec: ContainerSpec): JsonObject[] {
  return mountsOf(spec).flatMap(({ isReadOnly, source, target, type }): JsonObject[] => {
    const copy = copyOf(source);
    if (copy !== null)
      return [{ Type: 'bind', Source: copy.path, Target: target, ReadOnly: isReadOnly || copy.isReadOnly }];
    return type === 'bind' && isOfHost(source) ? [] : [{ Type: 'tmpfs', Target: target }];
  });
}

function only(object: JsonObject, fields: readonly string[]): JsonObject {
  return Object.fromEntries(Object.entries(object).filter(([name]) => fields.includes(name)));
}

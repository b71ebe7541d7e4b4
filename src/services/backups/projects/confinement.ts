/**
 * Turns the containers of a project into copies that can reach nothing, and that nothing reaches. Pure.
 *
 * INVARIANT: a copy gets only the fields that this file and restrictions.ts name. Docker gains new ways out
 * of a container with each version.
 */
import path from 'node:path';
import { DEPENDS_ON_LABEL } from '../../../docker/container-labels.js';
import { mountsOf, serviceOf, usedContainersOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { asObject, type JsonObject } from '../../../lib/json.js';
import { isWithin } from '../../../lib/paths.js';
import { hasNoData } from '../../projects/front.js';
import type { Copy } from './copies.js';
import { only, restrictionsOf } from './restrictions.js';

/** Each container and the network of a rehearsal have the ID of its operation in this label. */
export const REHEARSAL_LABEL = 'openebs.rehearsal';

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
/** These keep the rehearsal out of the registrator, Traefik and Watchtower, whatever its image says. */
const UNLISTED = {
  SERVICE_IGNORE: 'true',
  'traefik.enable': 'false',
  'com.centurylinklabs.watchtower.enable': 'false',
};

/** The surroundings of one rehearsal. */
export interface Confinement {
  readonly operation: string;
  /** All containers that start. */
  readonly containers: readonly SavedContainer[];
  readonly copies: readonly Copy[];
  /** The directory of the host that has the copies. */
  readonly top: string;
}

export function networkNameOf(operation: string): string {
  return `openebs-rehearsal-${operation}`;
}

function nameInRehearsal({ operation }: Confinement, { name }: SavedContainer): string {
  return `${networkNameOf(operation)}-${name.replaceAll(/[^\w.-]/g, '-')}`;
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

/** Returns the request that creates the copy of a container. */
export function confinedSpec(confinement: Confinement, container: SavedContainer): ContainerSpec {
  const { image, spec } = container;
  const network = networkNameOf(confinement.operation);
  const NetworkMode = networkModeOf(confinement, container);
  const isConnected = NetworkMode === network;
  return {
    ...only(spec, OF_PROCESS),
    Image: image.id,
    Labels: { ...UNLISTED, [REHEARSAL_LABEL]: confinement.operation },
    StopTimeout: 1,
    HostConfig: {
      ...restrictionsOf(spec.HostConfig ?? {}),
      Binds: bindsOf(confinement, spec),
      Mounts: [...emptyMountsOf(confinement, spec), ...tmpfsMountsOf(spec), ...imageMountsOf(container)],
      NetworkMode,
      // Engines before version 26 forward the queries of an internal network to the host's servers.
      ...(isConnected && { Dns: ['127.0.0.1'] }),
      // Many applications exit until their database answers.
      RestartPolicy: { Name: 'on-failure' },
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
    },
    ...(isConnected && {
      NetworkingConfig: { EndpointsConfig: { [network]: { Aliases: aliasesOf(container) } } },
    }),
  };
}

/** Returns what `startContainers` needs to keep Compose's order. */
export function forStart(confinement: Confinement, container: SavedContainer): SavedContainer {
  const spec = {
    Labels: { [DEPENDS_ON_LABEL]: container.spec.Labels?.[DEPENDS_ON_LABEL] ?? '' },
    HostConfig: { NetworkMode: networkModeOf(confinement, container) },
  };
  return { ...container, name: nameInRehearsal(confinement, container), wasRunning: true, spec };
}

function networkModeOf(confinement: Confinement, container: SavedContainer): string {
  const owner = networkOwnerOf(container, confinement.containers);
  if (owner) return `container:${nameInRehearsal(confinement, owner)}`;
  return container.spec.HostConfig?.NetworkMode === 'none' ? 'none' : networkNameOf(confinement.operation);
}

function aliasesOf({ name, spec }: SavedContainer): string[] {
  const aliases = Object.values(spec.NetworkingConfig?.EndpointsConfig ?? {}).flatMap(
    ({ Aliases }) => Aliases ?? [],
  );
  return [...new Set([serviceOf(spec), name, ...aliases])].filter((alias) => alias !== '');
}

function copyOf({ copies }: Confinement, source: string): Copy | undefined {
  return copies.find(({ sources }) => sources.includes(source));
}

/** With the option `z`, the engine labels a copy for SELinux. Only `Binds` can have it. */
function bindsOf(confinement: Confinement, spec: ContainerSpec): string[] {
  return mountsOf(spec).flatMap(({ isReadOnly, source, target, type }) => {
    const copy = type === 'image' ? undefined : copyOf(confinement, source);
    return copy ? `${path.join(confinement.top, copy.name)}:${target}:${isReadOnly ? 'ro' : 'rw'},z` : [];
  });
}

/** A place without a copy is an empty tmpfs. A path of the system, such as /etc/localtime, is left out. */
function emptyMountsOf(confinement: Confinement, spec: ContainerSpec): JsonObject[] {
  const mounts = mountsOf(spec);
  // The engine must create the directory for a mount below another one.
  const hasMountBelow = (target: string) =>
    mounts.some((other) => other.target !== target && isWithin(other.target, target));
  return mounts
    .filter(({ type }) => type !== 'image')
    .filter(({ source, type }) => !copyOf(confinement, source) && !(type === 'bind' && hasNoData(source)))
    .map(({ isReadOnly, target }) => ({
      Type: 'tmpfs',
      Target: target,
      ReadOnly: isReadOnly && !hasMountBelow(target),
    }));
}

function imageMountsOf({ mountedImages = [], spec }: SavedContainer): JsonObject[] {
  return (spec.HostConfig?.Mounts ?? []).flatMap(({ ImageOptions, Source, Target, Type }) => {
    const image = mountedImages.find(({ reference }) => reference === Source);
    if (Type !== 'image' || image === undefined) return [];
    const options = only(asObject(ImageOptions), ['Subpath']);
    return { Type, Source: image.id, Target, ReadOnly: true, ImageOptions: options };
  });
}

function tmpfsMountsOf({ HostConfig }: ContainerSpec): JsonObject[] {
  return (HostConfig?.Mounts ?? [])
    .filter(({ Type }) => Type === 'tmpfs')
    .map(({ ReadOnly, Target, TmpfsOptions }) => ({
      Type: 'tmpfs',
      Target,
      ReadOnly,
      TmpfsOptions: only(asObject(TmpfsOptions), ['Mode', 'SizeBytes']),
    }));
}

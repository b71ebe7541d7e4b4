/**
 * What the copy of a container keeps of its original, besides its mounts and its network. Pure.
 *
 * INVARIANT: a copy gets only the fields that this file and restrictions.ts name. Docker gains new ways out
 * of a container with each version.
 */
import { usedContainersOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { asList, asObject, asText, type JsonObject, only } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';
import { restrictionsOf } from './restrictions.js';

const OF_PROCESS = [
  'Cmd',
  'Domainname',
  'Entrypoint',
  'Healthcheck',
  'Hostname',
  'OpenStdin',
  'StopSignal',
  'Tty',
  'User',
  'WorkingDir',
];
/** These keep a copy out of the registrator, Traefik, Watchtower and SYSLOG, whatever its image says. */
export const UNLISTED = {
  SERVICE_IGNORE: 'true',
  'traefik.enable': 'false',
  'com.centurylinklabs.watchtower.enable': 'false',
  'openebs.syslog': 'off',
};
/** The programs around nginx-proxy read these from each container of the host, as others read labels. */
const ROUTING_VARIABLES = ['VIRTUAL_HOST', 'VIRTUAL_HOST_MULTIPORTS', 'LETSENCRYPT_HOST'];
/** Engines before version 26 forward the queries of an internal network to the host's servers. */
export const NO_OUTER_DNS = ['127.0.0.1'];

/** Returns the request for the copy of a container. Its only mounts are those of memory and of images. */
export function confined(container: SavedContainer): ContainerSpec {
  const { image, spec } = container;
  return {
    ...only(spec, OF_PROCESS),
    Env: asList(spec['Env']).filter((one) => !ROUTING_VARIABLES.includes(splitPair(asText(one))[0])),
    Image: image.id,
    Labels: UNLISTED,
    HostConfig: {
      ...restrictionsOf(spec.HostConfig ?? {}),
      Mounts: [...tmpfsMountsOf(spec), ...imageMountsOf(container)],
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
    },
  };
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

/** `aliases`: the names by which the others reach it in the network of the copy, besides its service. */
export type Networking =
  'none' | { readonly owner: SavedContainer } | { readonly aliases: readonly string[] };

/** Returns how the copy of a service is connected. */
export function networkingOf(container: SavedContainer, all: readonly SavedContainer[]): Networking {
  const owner = networkOwnerOf(container, all);
  if (owner) return { owner };
  if (container.spec.HostConfig?.NetworkMode === 'none') return 'none';
  const replicas = all.filter(({ service }) => service === container.service);
  return { aliases: [...new Set(replicas.flatMap(aliasesOf))].filter((one) => one !== container.service) };
}

function aliasesOf({ name, spec }: SavedContainer): string[] {
  const aliases = Object.values(spec.NetworkingConfig?.EndpointsConfig ?? {}).flatMap(
    ({ Aliases }) => Aliases ?? [],
  );
  return [name, ...aliases].filter((alias) => alias !== '');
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

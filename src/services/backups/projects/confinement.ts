/** Turns the containers of a project into those of a rehearsal, by the rules for all copies. Pure. */
import path from 'node:path';
import { DEPENDS_ON_LABEL } from '../../../docker/container-labels.js';
import { mountsOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import type { JsonObject } from '../../../lib/json.js';
import { isWithin } from '../../../lib/paths.js';
import { aliasesOf, confined, networkOwnerOf, NO_OUTER_DNS } from '../../copies/front.js';
import { hasNoData } from '../../projects/front.js';
import type { Copy } from './copies.js';

/** Each container and the network of a rehearsal have the ID of its operation in this label. */
export const REHEARSAL_LABEL = 'openebs.rehearsal';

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

/** Returns the request that creates the copy of a container. */
export function confinedSpec(confinement: Confinement, container: SavedContainer): ContainerSpec {
  const { spec } = container;
  const copy = confined(container);
  const network = networkNameOf(confinement.operation);
  const NetworkMode = networkModeOf(confinement, container);
  const isConnected = NetworkMode === network;
  return {
    ...copy,
    Labels: { ...copy.Labels, [REHEARSAL_LABEL]: confinement.operation },
    StopTimeout: 1,
    HostConfig: {
      ...copy.HostConfig,
      Binds: bindsOf(confinement, spec),
      Mounts: [...emptyMountsOf(confinement, spec), ...(copy.HostConfig?.Mounts ?? [])],
      NetworkMode,
      ...(isConnected && { Dns: NO_OUTER_DNS }),
      // Many applications exit until their database answers.
      RestartPolicy: { Name: 'on-failure' },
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

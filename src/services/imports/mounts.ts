/** Changes the mounts and labels of a container, as Compose would with or without the override file. Pure. */
import { posix } from 'node:path';
import { CONVERTED_LABEL, FILES_LABEL } from '../../docker/compose-source.js';
import { mountsOf } from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';

/** Replaces each mount of one path or volume with a mount of another. A path begins with a slash. */
export interface Remount {
  readonly from: string;
  readonly to: string;
}

export function withRemounts(spec: ContainerSpec, remounts: readonly Remount[]): ContainerSpec {
  const replaced = mountsOf(spec).flatMap((mount) => {
    const { to } = remounts.find(({ from }) => from === mount.source) ?? {};
    return to === undefined ? [] : { ...mount, to };
  });
  if (replaced.length === 0) return spec;
  const stays = (target = '') => !replaced.some((one) => one.target === posix.resolve('/', target));
  const { Binds, Mounts } = spec.HostConfig ?? {};
  const added = replaced.map(({ isReadOnly, target, to }) => ({
    Source: to,
    Target: target,
    ReadOnly: isReadOnly,
    ...(to.startsWith('/') ? { Type: 'bind' } : { Type: 'volume', VolumeOptions: { NoCopy: true } }),
  }));
  return {
    ...spec,
    HostConfig: {
      ...spec.HostConfig,
      Binds: (Binds ?? []).filter((bind) => stays(bind.split(':')[1])),
      Mounts: [...(Mounts ?? []).filter(({ Target }) => stays(Target ?? '')), ...added],
    },
  };
}

/** Adds the override file to the Compose files that the labels name, or removes it. */
export function withOverride(spec: ContainerSpec, file: string, isRead: boolean): ContainerSpec {
  const listed = spec.Labels?.[FILES_LABEL];
  if (listed === undefined) return spec;
  const files = [
    ...listed.split(',').filter((one) => posix.basename(one) !== posix.basename(file)),
    ...(isRead ? [file] : []),
  ];
  return { ...spec, Labels: { ...spec.Labels, [FILES_LABEL]: files.join(','), [CONVERTED_LABEL]: 'true' } };
}

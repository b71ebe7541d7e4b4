/** The mounts at paths of a host in memory. */
import { basename } from 'node:path';
import type { InnerDisk } from '../../src/dataplane/mounts/inner-disks.js';
import type { PathMounter } from '../../src/dataplane/mounts/path-mounter.js';
import { AppError } from '../../src/errors.js';
import type { PathMounts } from '../../src/volumes/paths/path-mounts.js';
import { stub } from '../support/stub.js';
import { newPid } from './memory-engine.js';

export interface BoundVolume {
  readonly volumeId: string;
  readonly device: string;
  /** Only later processes have the mount. */
  readonly pid: number;
}

export interface PathWorld {
  /** Path on the host -> what the directory holds, below any mount. An empty text means no files. */
  readonly directories: Map<string, string>;
  /** The directories that are immutable. */
  readonly guards: Set<string>;
  /** Path on the host -> the volume that is mounted there. */
  readonly bound: Map<string, BoundVolume>;
  /** The other file systems. They keep their mountpoints, so only a lab host shows their parking. */
  disks?: readonly InnerDisk[];
  /** Process -> where it gets each mount of a volume, also a later one, through a bind with `rslave`. */
  propagated?: ReadonlyMap<number, string>;
}

export function createPathWorld(): PathWorld {
  return { directories: new Map(), guards: new Set(), bound: new Map() };
}

/** @param deviceOf returns the device of the plugin's own mount of a volume */
export function createFakePathMounter(
  world: PathWorld,
  deviceOf: (volumeId: string) => string | undefined,
): PathMounter {
  const later = <T>(work: () => T) => Promise.resolve().then(work);
  const isBound = (volumeId: string, directory: string) =>
    world.bound.has(directory) && world.bound.get(directory)?.device === deviceOf(volumeId);
  const pathsOf = (volumeId: string) => [...world.bound.keys()].filter((one) => isBound(volumeId, one));
  const makeGuard = (directory: string) => {
    if ((world.directories.get(directory) ?? '') !== '')
      throw new AppError('conflict', `${directory} has files, which a mount would hide: move them away`);
    world.directories.set(directory, '');
    world.guards.add(directory);
  };
  return {
    blockerOf: () => Promise.resolve(null),
    guard: (_ctx, directory) =>
      later(() => {
        if (!world.bound.has(directory)) makeGuard(directory);
      }),
    unguard: (_ctx, directory) =>
      later(() => {
        if (!world.bound.has(directory)) world.guards.delete(directory);
      }),
    bind: (_ctx, volumeId, directory) =>
      later(() => {
        const device = deviceOf(volumeId);
        if (device === undefined) throw new AppError('conflict', `cannot mount a volume at ${directory}`);
        if (isBound(volumeId, directory)) return;
        makeGuard(directory);
        world.bound.set(directory, { volumeId, device, pid: newPid() });
      }),
    unbind: (_ctx, directory) => later(() => void world.bound.delete(directory)),
    disksIn: (directory) =>
      later(() => (world.disks ?? []).filter(({ mountpoint }) => mountpoint.startsWith(`${directory}/`))),
    parkDisks: () => Promise.resolve(),
    returnDisks: () => Promise.resolve(),
    observe: () =>
      Promise.resolve({
        isBound,
        findRenamed: (volumeId, directory) =>
          pathsOf(volumeId).find((one) => one !== directory && basename(one) === basename(directory)) ?? null,
        isSeenBy(volumeId, pid, ignored) {
          const view = world.propagated?.get(pid);
          const isPropagated = view !== undefined && !ignored.includes(view);
          const isSeen = (one: string) => isPropagated || world.bound.get(one)!.pid < pid;
          return Promise.resolve(pid === 0 || pathsOf(volumeId).some(isSeen));
        },
      }),
    isGuard: (directory) => Promise.resolve(world.guards.has(directory) && !world.bound.has(directory)),
    leadsTo: (named, directory) =>
      Promise.resolve(named === directory || basename(named) === basename(directory)),
  };
}

/** For a host without volumes of its own, on which no volume has a path. */
export function noPathMounts(): PathMounts {
  return stub<PathMounts>({
    all: () => [],
    problems: () => [],
    start: () => undefined,
    blockerOf: () => Promise.resolve(null),
    findParents: () => Promise.resolve([]),
    findWaiting: () => Promise.resolve([]),
    unguard: () => Promise.resolve(),
    mount: () => Promise.resolve(),
    disksIn: () => Promise.resolve([]),
    returnDisks: () => Promise.resolve(),
    rejectMountsBelow: () => Promise.resolve(),
    mountFor: () => Promise.resolve(),
  });
}

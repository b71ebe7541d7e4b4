/**
 * Mounts volumes at paths of the host, in the host's mount namespace (plugin/roles/path-mount.c). So these
 * mounts stay when the plugin ends.
 *
 * Below each lies a **guard**: an empty, immutable directory. Docker asks no driver before it binds a path,
 * so a container can start while the volume is not mounted. It can then write nothing.
 */
import { lstat, readlink } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { findHostRoot, findParentProcess, followLinks } from '../../lib/host-root.js';
import { mountAt, type MountEntry, readMounts } from '../../lib/mount-info.js';
import { onDisk } from '../../lib/on-disk.js';
import { plain } from '../../lib/text.js';
import { reportsErrno } from '../command.js';
import type { HostPaths } from '../host-paths.js';
import { openDirectory } from '../user-files/saved-files.js';
import type { Mounter, PathRequest } from './mounter.js';
import { mountPathsOf } from './mountpoints.js';
import { isOfVolume, readHostMounts, readMountsOfProcess } from './volume-mounts.js';

/** Each path is absolute, and has no links. Each change can be repeated, and throws `conflict`. */
export interface PathMounter {
  /** Returns why no volume can be mounted at this path, as a clause; null if one can. Ignores its files. */
  blockerOf(ctx: Ctx, directory: string): Promise<string | null>;
  /** Makes a guard of an empty directory, or creates one with its missing parents. */
  guard(ctx: Ctx, directory: string): Promise<void>;
  /** Lets a rename replace a guard. Leaves anything else as it is. */
  unguard(ctx: Ctx, directory: string): Promise<void>;
  /** Mounts a volume that the plugin has mounted for itself, in place of a former file system. */
  bind(ctx: Ctx, volumeId: string, directory: string): Promise<void>;
  /** Also takes the volume from containers that mount a parent. Programs keep what they have open. */
  unbind(ctx: Ctx, directory: string): Promise<void>;
  /** Reads the mounts of the host. It waits for no disk. */
  observe(): Promise<MountedPaths>;
  /** True for a guard without a mount on it. */
  isGuard(directory: string): Promise<boolean>;
  /** False if a path leads elsewhere now; null if its disk does not answer. */
  leadsTo(named: string, directory: string): Promise<boolean | null>;
}

/** The mounts at one time. A volume counts only with the file system that the plugin has mounted now. */
export interface MountedPaths {
  isBound(volumeId: string, directory: string): boolean;
  /** Returns the mountpoints of other file systems below a path. `unbind` would unmount them too. */
  mountsBelow(directory: string): string[];
  /** Returns where the mount at this path is now, if somebody has renamed a parent; otherwise null. */
  findRenamed(volumeId: string, directory: string): string | null;
  /**
   * True if this process of the host has the volume, or has ended.
   * @param ignored mountpoints of the process that do not count
   */
  isSeenBy(volumeId: string, pid: number, ignored: readonly string[]): Promise<boolean>;
}

export class HostPathMounter implements PathMounter {
  readonly #mounter: Mounter;
  readonly #paths: HostPaths;

  constructor(mounter: Mounter, paths: HostPaths) {
    this.#mounter = mounter;
    this.#paths = paths;
  }

  async blockerOf(ctx: Ctx, directory: string): Promise<string | null> {
    const namespaces = [await this.#namespace(), this.#paths.view('/proc/1/ns/mnt')];
    const [ofDocker, ofHost] = await Promise.all(namespaces.map((one) => readlink(one)));
    if (ofDocker !== ofHost)
      return 'Docker has a mount namespace of its own, so the programs of the host would not see a mount there';
    try {
      await this.#send(ctx, 'check', directory);
      return null;
    } catch (reason) {
      if (!hasCode(reason, 'internal')) throw reason;
      return `its file system cannot have an immutable directory there (${reason.message})`;
    }
  }

  async guard(ctx: Ctx, directory: string): Promise<void> {
    if (await this.#hasVolume(directory)) return;
    const root = await findHostRoot(this.#paths.view);
    await onDisk(directory, async () =>
      (await openDirectory(path.dirname(directory), undefined, root)).close(),
    );
    await this.#change(ctx, 'guard', directory);
  }

  async unguard(ctx: Ctx, directory: string): Promise<void> {
    await this.#send(ctx, 'unguard', directory).catch((cause: unknown) => {
      if (!reportsErrno(cause, 'ENOENT')) throw explain(cause, `release ${plain(directory)}`);
    });
  }

  async bind(ctx: Ctx, volumeId: string, directory: string): Promise<void> {
    if ((await this.observe()).isBound(volumeId, directory)) return;
    if (await this.#hasVolume(directory)) await this.unbind(ctx, directory);
    await this.#change(ctx, 'bind', directory, this.#pinOf(volumeId));
  }

  async unbind(ctx: Ctx, directory: string): Promise<void> {
    for (;;) {
      const mount = mountAt(await readHostMounts(this.#paths.view), directory);
      if (mount === undefined || !isOfVolume(mount)) return;
      await this.#change(ctx, 'unbind', directory);
    }
  }

  async observe(): Promise<MountedPaths> {
    const { view } = this.#paths;
    const [ofHost, own] = await Promise.all([readHostMounts(view), readMounts()]);
    const hasVolume = (volumeId: string, mount: MountEntry | undefined) =>
      mount !== undefined && mount.device === mountAt(own, this.#pinOf(volumeId))?.device;
    const isBound = (volumeId: string, directory: string) => hasVolume(volumeId, mountAt(ofHost, directory));
    return {
      isBound,
      mountsBelow: (directory) =>
        ofHost
          .filter(
            (one) => one.mountpoint.startsWith(`${directory}/`) && mountAt(ofHost, one.mountpoint) === one,
          )
          .map(({ mountpoint }) => mountpoint),
      findRenamed(volumeId, directory) {
        // Nobody can rename the mountpoint itself.
        const alike = ofHost.filter(
          (one) =>
            isOfVolume(one) &&
            hasVolume(volumeId, one) &&
            path.basename(one.mountpoint) === path.basename(directory),
        );
        // A bind mount of a parent shows it at further paths.
        const [nearest, next] = alike
          .map(({ mountpoint }) => ({ mountpoint, steps: stepsUp(directory, mountpoint) }))
          .toSorted((one, other) => one.steps - other.steps);
        const isClear = nearest !== undefined && nearest.steps > 0 && nearest.steps !== next?.steps;
        return isClear ? nearest.mountpoint : null;
      },
      async isSeenBy(volumeId, pid, ignored) {
        const mounts = await readMountsOfProcess(view, pid);
        return mounts?.some((one) => hasVolume(volumeId, one) && !ignored.includes(one.mountpoint)) ?? true;
      },
    };
  }

  async isGuard(directory: string): Promise<boolean> {
    const root = await findHostRoot(this.#paths.view);
    const found = await onDisk(directory, () => lstat(path.join(root, directory))).catch(() => null);
    return found !== null && found.isDirectory() && (found.mode & 0o777) === 0;
  }

  async leadsTo(named: string, directory: string): Promise<boolean | null> {
    const root = await findHostRoot(this.#paths.view);
    return onDisk(named, async () => (await followLinks(root, named)) === directory).catch(() => null);
  }

  /** @throws `conflict` if something else is mounted there */
  async #hasVolume(directory: string): Promise<boolean> {
    const mount = mountAt(await readHostMounts(this.#paths.view), directory);
    if (mount === undefined || isOfVolume(mount)) return mount !== undefined;
    throw new AppError('conflict', `${plain(mount.source)} is mounted at ${plain(directory)}: unmount it`);
  }

  #pinOf(volumeId: string): string {
    return mountPathsOf(this.#paths.mountpoint(volumeId)).pin;
  }

  async #namespace(): Promise<string> {
    return path.join((await findParentProcess(this.#paths.view)) ?? '/proc/self', 'ns/mnt');
  }

  async #send(ctx: Ctx, verb: PathRequest['verb'], directory: string, pin?: string): Promise<void> {
    await this.#mounter.changePath(ctx, { verb, namespace: await this.#namespace(), directory, pin });
  }

  async #change(ctx: Ctx, verb: 'guard' | 'bind' | 'unbind', directory: string, pin?: string): Promise<void> {
    const shown = plain(directory);
    await this.#send(ctx, verb, directory, pin).catch((cause: unknown) => {
      const refusal = (text: string) => new AppError('conflict', text, { cause });
      if (reportsErrno(cause, 'ENOTEMPTY'))
        throw refusal(`${shown} has files, which a mount would hide: move them away`);
      if (reportsErrno(cause, 'ENOENT'))
        throw refusal(`${plain(path.dirname(directory))} does not exist: mount its disk, or put it back`);
      if (reportsErrno(cause, 'ENOTDIR'))
        throw refusal(`the path ${shown} has a symbolic link or a file in it: put the directory back`);
      throw explain(cause, verb === 'unbind' ? `unmount ${shown}` : `mount a volume at ${shown}`);
    });
  }
}

/** Counts the directories between a path and the nearest one that also has the other path. */
function stepsUp(from: string, to: string): number {
  return path
    .relative(from, to)
    .split('/')
    .filter((name) => name === '..').length;
}

function explain(cause: unknown, what: string): unknown {
  return hasCode(cause, 'internal')
    ? new AppError('conflict', `cannot ${what}: ${cause.message}`, { cause })
    : cause;
}

/**
 * Mounts volumes at paths of the host, in the host's mount namespace (plugin/roles/path-mount.c). So these
 * mounts stay when the plugin ends.
 *
 * Below each lies a **guard**: an empty, immutable directory. Docker asks no driver before it binds a path,
 * so a container can start while the volume is not mounted. It can then write nothing.
 */
import type { Stats } from 'node:fs';
import { lstat, readlink } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import type { FileRights } from '../../lib/files.js';
import { findHostRoot, findParentProcess, followLinks } from '../../lib/host-root.js';
import { locationIn, mountAt, type MountEntry, readMounts } from '../../lib/mount-info.js';
import { onDisk } from '../../lib/on-disk.js';
import { plain } from '../../lib/text.js';
import { reportsErrno } from '../command.js';
import type { HostPaths } from '../host-paths.js';
import { openDirectory } from '../user-files/saved-files.js';
import { blockerInTable, type InnerDisk, outerMountsBelow, PARKING } from './inner-disks.js';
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
  /**
   * Mounts a volume that the plugin has mounted for itself, in place of a former file system, and returns the
   * parked disks into it. If one cannot return, the path keeps its guard.
   */
  bind(ctx: Ctx, volumeId: string, directory: string): Promise<void>;
  /**
   * Also takes the volume from containers that mount a parent. Programs keep what they have open. It parks
   * the disks if it can, but a volume that has failed must leave its path in any case.
   */
  unbind(ctx: Ctx, directory: string): Promise<void>;
  /** Lists the other file systems that are mounted inside of the volume at this path (inner-disks.ts). */
  disksIn(directory: string): Promise<InnerDisk[]>;
  /** Parks those without a blocker. */
  parkDisks(ctx: Ctx, directory: string): Promise<void>;
  /** Mounts the parked disks of a path in what is there now, and creates their mountpoints. */
  returnDisks(ctx: Ctx, directory: string): Promise<void>;
  /** Reads the mounts of the host. It waits for no disk. */
  observe(): Promise<MountedPaths>;
  /** True for a guard without a mount on it. */
  isGuard(directory: string): Promise<boolean>;
  /** False if a path leads elsewhere now; null if its disk does not answer. */
  leadsTo(named: string, directory: string): Promise<boolean | null>;
}

/** The mounts at one time. A volume counts only with the file system that the plugin has mounted now. */
export interface MountedPaths {
  /** False while a disk of that path is parked. */
  isBound(volumeId: string, directory: string): boolean;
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
    await this.#createDirectory(path.dirname(directory));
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
    try {
      await this.returnDisks(ctx, directory);
    } catch (reason) {
      // Otherwise the application would run on an empty mountpoint.
      await this.unbind(ctx, directory);
      throw reason;
    }
  }

  async unbind(ctx: Ctx, directory: string): Promise<void> {
    for (;;) {
      const mount = mountAt(await readHostMounts(this.#paths.view), directory);
      if (mount === undefined || !isOfVolume(mount)) return;
      await this.parkDisks(ctx, directory).catch((err: unknown) => {
        ctx.log.warn({ directory, err }, 'a disk inside of a volume is unmounted with it: mount it again');
      });
      await this.#change(ctx, 'unbind', directory);
    }
  }

  async disksIn(directory: string): Promise<InnerDisk[]> {
    const mounts = await readHostMounts(this.#paths.view);
    const volume = mountAt(mounts, directory);
    if (volume === undefined || !isOfVolume(volume)) return [];
    const disks: InnerDisk[] = [];
    for (const { mountpoint } of outerMountsBelow(mounts, directory)) {
      const blocker =
        blockerInTable(mounts, directory, mountpoint) ??
        ((await this.#lstat(mountpoint))?.isDirectory() === false ? 'it is a single file' : null);
      disks.push({ mountpoint, blocker });
    }
    return disks;
  }

  async parkDisks(ctx: Ctx, directory: string): Promise<void> {
    for (const { blocker, mountpoint } of await this.disksIn(directory)) {
      if (blocker !== null) continue;
      const mounts = await readHostMounts(this.#paths.view);
      const [here, parked] = [mountpoint, PARKING + mountpoint].map((one) => {
        const mount = mountAt(mounts, one);
        return mount && locationIn(mount, one);
      });
      if (here === parked) continue;
      // The directories above the mountpoint may be all that keeps other users from the disk.
      await this.#createDirectory(PARKING, { mode: 0o700, uid: 0, gid: 0 });
      await this.#copyMount(ctx, mountpoint, PARKING + mountpoint, `keep ${plain(mountpoint)} mounted`);
    }
  }

  async returnDisks(ctx: Ctx, directory: string): Promise<void> {
    for (;;) {
      const mounts = await readHostMounts(this.#paths.view);
      const [parked] = outerMountsBelow(mounts, PARKING + directory).map(({ mountpoint }) => mountpoint);
      if (parked === undefined) return;
      const mountpoint = parked.slice(PARKING.length);
      const what = `mount the disk of ${plain(mountpoint)} there again (unmount ${plain(parked)} to go on without it)`;
      if (mountAt(mounts, mountpoint) === undefined) await this.#copyMount(ctx, parked, mountpoint, what);
      await this.#send(ctx, 'detach', parked);
    }
  }

  async observe(): Promise<MountedPaths> {
    const { view } = this.#paths;
    const [ofHost, own] = await Promise.all([readHostMounts(view), readMounts()]);
    const hasVolume = (volumeId: string, mount: MountEntry | undefined) =>
      mount !== undefined && mount.device === mountAt(own, this.#pinOf(volumeId))?.device;
    return {
      isBound: (volumeId, directory) =>
        hasVolume(volumeId, mountAt(ofHost, directory)) &&
        outerMountsBelow(ofHost, PARKING + directory).length === 0,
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
    const found = await this.#lstat(directory);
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

  /** Returns null if the file is missing, or its disk does not answer. */
  async #lstat(file: string): Promise<Stats | null> {
    const root = await findHostRoot(this.#paths.view);
    return onDisk(file, () => lstat(path.join(root, file))).catch(() => null);
  }

  async #createDirectory(directory: string, rights?: FileRights): Promise<void> {
    const root = await findHostRoot(this.#paths.view);
    await onDisk(directory, async () => (await openDirectory(directory, rights, root)).close());
  }

  /** @param what completes "cannot ..." in an error message */
  async #copyMount(ctx: Ctx, from: string, to: string, what: string): Promise<void> {
    try {
      await this.#createDirectory(to);
      await this.#send(ctx, 'copy', from, to);
    } catch (cause) {
      ctx.signal.throwIfAborted();
      throw new AppError('conflict', `cannot ${what}: ${AppError.from(cause).message}`, { cause });
    }
  }

  #pinOf(volumeId: string): string {
    return mountPathsOf(this.#paths.mountpoint(volumeId)).pin;
  }

  async #namespace(): Promise<string> {
    return path.join((await findParentProcess(this.#paths.view)) ?? '/proc/self', 'ns/mnt');
  }

  async #send(ctx: Ctx, verb: PathRequest['verb'], directory: string, other?: string): Promise<void> {
    await this.#mounter.changePath(ctx, { verb, namespace: await this.#namespace(), directory, other });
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

/** The plugin's mounts as the host sees them: their paths, and whether the Docker engine sees them at all. */
import { mkdir, realpath, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { exists } from '../../lib/files.js';
import { retryUntilDone } from '../../lib/retry.js';
import { mustRun, runCommand } from '../command.js';
import type { FileSystems } from '../file-systems/file-systems.js';
import type { HostPaths } from '../host-paths.js';
import { type MountEntry, readMounts } from './mount-info.js';
import { contains } from './mount-tree.js';

/** Capture groups: the path below the engine's data root, and the plugin's ID. */
export const PROPAGATED_MOUNT = /\/(plugins\/([0-9a-f]{64})\/propagated-mount)$/;

/** Returns the engine's directory for this plugin's mounts; null outside of a managed plugin. */
async function propagatedMount(
  ctx: Ctx,
  engine: Pick<Engine, 'info'>,
  mountRoot: string,
): Promise<string | null> {
  const root = (await readMounts()).findLast(({ mountpoint }) => mountpoint === mountRoot)?.root;
  const below = PROPAGATED_MOUNT.exec(root ?? '')?.[1];
  return below === undefined ? null : path.join((await engine.info(ctx)).dataRoot, below);
}

/** Converts a path below `mountRoot` to a path on the host. Returns '' until the engine has reported its data root. */
export type HostPathOf = (mountpoint: string) => string;

export function followHostMounts(ctx: Ctx, engine: Pick<Engine, 'info'>, mountRoot: string): HostPathOf {
  let onHost: string | null = null;
  const search = retryUntilDone(ctx, 'find the mounts of the plugin on the host', async () => {
    onHost = (await propagatedMount(ctx, engine, mountRoot)) ?? mountRoot;
  });
  // Fails only when the plugin stops.
  search.catch(() => undefined);
  return (mountpoint) => (onHost === null ? '' : path.join(onHost, path.relative(mountRoot, mountpoint)));
}

export interface MountCheckDeps {
  readonly engine: Pick<Engine, 'info' | 'findsDirectory'>;
  readonly paths: HostPaths;
  readonly fileSystems: Pick<FileSystems, 'unmount'>;
  /** Ends this process; the engine then starts a new one. */
  readonly restart: (reason: string) => void;
}

export type MountCheck = ReturnType<typeof createMountCheck>;

/**
 * Checks that the Docker engine sees the plugin's mounts, and restarts the plugin if it does not.
 *
 * When an engine starts again after it was killed, it stops the plugin, unmounts the plugin's mount tree, and starts the plugin
 * again. It does these steps concurrently (HandleExitEvent and restore in moby's plugin/manager.go, 20.10 to 28). If it
 * unmounts the new tree before the new process starts, that process mounts volumes only for itself: each Mount succeeds, but no
 * container can start, because the engine does not find the mounted path. Another restart of the plugin solves this.
 */
export function createMountCheck({ engine, paths, fileSystems, restart }: MountCheckDeps) {
  const note = paths.view(path.join(paths.run, 'unseen-mounts'));
  const probe = paths.mountpoint('probe');
  let settled = false;

  /** @param directory the engine's directory for the plugin's mounts */
  async function isSeen(ctx: Ctx, directory: string): Promise<boolean> {
    await fileSystems.unmount(ctx, probe);
    await mkdir(probe, { mode: 0o700 });
    try {
      await mustRun(ctx, 'mount', ['-t', 'tmpfs', '-o', 'size=64k,mode=700', 'openebs', probe]);
      await mkdir(path.join(probe, 'seen'));
      return await engine.findsDirectory(ctx, path.join(directory, path.basename(probe), 'seen'));
    } finally {
      await fileSystems.unmount(ctx, probe);
    }
  }

  return {
    /** True after the check has succeeded or has requested a restart: then it need not run again. */
    isDone: () => settled,
    /**
     * Briefly mounts a small file system, and checks whether the engine sees it. If not, restarts the plugin.
     * @throws `unavailable` if the engine does not answer, or if the last restart for this reason did not help
     */
    async run(ctx: Ctx): Promise<void> {
      const directory = await propagatedMount(ctx, engine, path.dirname(probe));
      if (directory === null || (await isSeen(ctx, directory))) {
        settled = true;
        await rm(note, { force: true });
        return;
      }
      if (await exists(note)) {
        throw new AppError(
          'unavailable',
          'the Docker engine does not see the mounts of the plugin, even after a restart of the plugin, so no container ' +
            'with a volume can start. Run docker plugin disable -f openebs, then docker plugin enable openebs. If that ' +
            "does not help, remove PrivateMounts and MountFlags from Docker's systemd unit, and restart Docker",
        );
      }
      await writeFile(note, '');
      settled = true;
      restart('the Docker engine does not see the mounts of the plugin');
    },
  };
}

/**
 * The plugin gets /var/lib with everything that is mounted below it, also the file systems of running containers. This unmounts
 * those copies, which would otherwise stay mounted after the containers stop. Keeps a copy if the original would be unmounted
 * too: if its parent mount is shared, or the parent of any mount below it, because a lazy unmount includes everything below.
 *
 * Since version 28, Docker makes the plugin's whole mount tree shared, despite `rslave` in config.json. Then no copy could be
 * unmounted, and that of a volume's mount would keep its device for ever. So this first makes the tree a slave: mounts propagate
 * from the host to the plugin, but not back.
 */
export async function pruneMounts(ctx: Ctx, below: string, keep: string): Promise<void> {
  const slave = await runCommand(ctx, 'mount', ['--make-rslave', below]);
  if (slave.code !== 0)
    ctx.log.warn(
      { below, stderr: slave.stderr },
      'cannot separate the mounts of the plugin from the host: devices of unmounted volumes may stay in use, and other hosts then cannot mount these volumes',
    );
  const kept = await realpath(keep);
  // A mount can hide others, which the next round reaches. With a shared root, each volume has such a second mount.
  for (let before = Infinity; ;) {
    const copies = prunable(await readMounts(), below, kept);
    if (copies.length === 0 || copies.length >= before) return;
    before = copies.length;
    const mountpoints = new Set(copies.map(({ mountpoint }) => mountpoint));
    const { code, stderr } = await runCommand(ctx, 'umount', ['--lazy', '--no-canonicalize', ...mountpoints]);
    if (code !== 0) ctx.log.debug({ stderr }, 'cannot unmount all copies of other mounts');
  }
}

/** Selects the mounts to unmount, deepest first. */
export function prunable(entries: readonly MountEntry[], below: string, keep: string): MountEntry[] {
  const byId = new Map(entries.map((entry) => [entry.id, entry]));
  const isShared = (entry: MountEntry | undefined) =>
    entry?.propagation.some((field) => field.startsWith('shared:')) ?? true;
  const children = Map.groupBy(entries, (entry) => entry.parent);
  const carriesShared = (entry: MountEntry): boolean =>
    (children.get(entry.id) ?? []).some((child) => isShared(entry) || carriesShared(child));
  return entries
    .filter(({ mountpoint }) => mountpoint.startsWith(`${below}/`))
    .filter(({ mountpoint }) => !contains(keep, mountpoint) && !contains(mountpoint, keep))
    .filter((entry) => !isShared(byId.get(entry.parent)) && !carriesShared(entry))
    .toSorted((one, other) => other.mountpoint.length - one.mountpoint.length);
}

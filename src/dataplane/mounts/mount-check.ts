/** Finds out whether the Docker engine sees the plugin's mounts. */
import { mkdir, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { exists } from '../../lib/files.js';
import { mustRun } from '../command.js';
import type { FileSystems } from '../file-systems/file-systems.js';
import type { HostPaths } from '../host-paths.js';
import { propagatedMount } from './host-mounts.js';

export interface MountCheckDeps {
  readonly engine: Pick<Engine, 'info' | 'findsDirectory'>;
  readonly paths: HostPaths;
  readonly fileSystems: Pick<FileSystems, 'unmount'>;
  /** Ends this process; the engine then starts a new one. */
  readonly restart: (reason: string) => void;
}

export interface MountCheck {
  /** Returns true after the check has succeeded or has requested a restart: then it need not run again. */
  isDone(): boolean;
  /**
   * Briefly mounts a small file system, and checks whether the engine sees it. If not, restarts the plugin.
   * @throws `unavailable` if the engine does not answer, or if the last restart for this reason did not help
   */
  run(ctx: Ctx): Promise<void>;
}

/**
 * Checks that the Docker engine sees the plugin's mounts, and restarts the plugin if it does not.
 *
 * When an engine starts again after it was killed, it stops the plugin, unmounts the plugin's mount tree, and
 * starts the plugin again. It does these steps concurrently (HandleExitEvent and restore in moby's
 * plugin/manager.go, 20.10 to 28). If it unmounts the new tree before the new process starts, that process
 * mounts volumes only for itself: each Mount succeeds, but no container can start, because the engine does
 * not find the mounted path. Another restart of the plugin solves this.
 */
export function createMountCheck({ engine, paths, fileSystems, restart }: MountCheckDeps): MountCheck {
  const marker = paths.view(path.join(paths.run, 'unseen-mounts'));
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
    isDone: () => settled,
    async run(ctx: Ctx): Promise<void> {
      const directory = await propagatedMount(ctx, engine, path.dirname(probe));
      if (directory === null || (await isSeen(ctx, directory))) {
        settled = true;
        await rm(marker, { force: true });
        return;
      }
      if (await exists(marker)) {
        throw new AppError(
          'unavailable',
          'the Docker engine does not see the mounts of the plugin, even after a restart of the plugin, so no container ' +
            'with a volume can start. Run docker plugin disable -f openebs, then docker plugin enable openebs. If that ' +
            "does not help, remove PrivateMounts and MountFlags from Docker's systemd unit, and restart Docker",
        );
      }
      await writeFile(marker, '');
      settled = true;
      restart('the Docker engine does not see the mounts of the plugin');
    },
  };
}

/**
 * Keeps the owner and permissions that the user gave as options `uid`, `gid` and `mode`.
 *
 * When Docker creates a container, it copies the image's directory into an empty volume, with its owner and
 * permissions. So after that copy they are set again. Whatever containers and `docker cp` change stays, once
 * the volume has files.
 *
 * Docker copies between a mount and an unmount of its own. It logs an event for each mount of a container,
 * but none for this one.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { FileSystems } from '../../dataplane/file-systems/file-systems.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Engine } from '../../docker/engine.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';

export interface KeptOwnersDeps {
  readonly fileSystems: FileSystems;
  readonly paths: HostPaths;
  readonly engine: Engine;
}

interface Mount {
  readonly volumeId: string;
  readonly wasEmpty: boolean;
  readonly sinceMs: number;
}

/**
 * Short, because a stopping engine waits for its unmounts, and does not answer. The volume may not answer
 * either.
 */
const RESTORE_MS = 3000;

/** Remembers which mounts found the volume empty, and restores its owner when they end. */
export class KeptOwners {
  readonly #deps: KeptOwnersDeps;
  /** By mount ID. */
  readonly #mounts = new Map<string, Mount>();

  constructor(deps: KeptOwnersDeps) {
    this.#deps = deps;
  }

  /** Call it just before a mount succeeds. Never throws. */
  async mounted({ signal }: Ctx, { id, given = [] }: VolumeRecord, mountId: string): Promise<void> {
    if (given.length === 0) return;
    const { fileSystems, paths } = this.#deps;
    const wasEmpty = await unlessAborted(fileSystems.isEmpty(paths.mountpoint(id)), signal).catch(
      () => false,
    );
    this.#mounts.set(mountId, { volumeId: id, wasEmpty, sinceMs: Date.now() });
  }

  /** Call it before an unmount. Never throws. */
  async unmounting(caller: Ctx, volume: VolumeRecord, mountId: string): Promise<void> {
    const mount = this.#mounts.get(mountId);
    if (mount?.wasEmpty === true) {
      const { fileSystems, paths } = this.#deps;
      const ctx = withDeadline(caller, RESTORE_MS);
      const isReplaced = () => this.#wasCopy(ctx, volume.name, mount);
      const restored = fileSystems.restoreOwner(paths.mountpoint(volume.id), volume, isReplaced);
      await unlessAborted(restored, ctx.signal).catch((err: unknown) => {
        ctx.log.warn(
          { volume: volume.name, err },
          'cannot tell who has changed the owner and mode of the volume: keeping them',
        );
      });
    }
    this.#mounts.delete(mountId);
  }

  /**
   * Detects a copy by Docker: true if the volume has had more mounts since this one began than Docker has
   * logged for containers.
   */
  async #wasCopy(ctx: Ctx, name: string, { volumeId, sinceMs }: Mount): Promise<boolean> {
    const later = [...this.#mounts.values()].filter(
      (mount) => mount.volumeId === volumeId && mount.sinceMs >= sinceMs,
    );
    return (await this.#deps.engine.mountsOf(ctx, name, sinceMs)) < later.length;
  }
}

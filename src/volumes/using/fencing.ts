/** Takes a device away from the containers that use it, after this host has lost its attachment. */
import type { Ctx } from '../../context.js';
import type { DeadFileSystem } from '../../dataplane/file-systems/file-systems.js';
import type { VolumeDeps } from '../deps.js';

/** Detaches the device of a volume that this host has lost to another one. Containers that have it mounted get I/O errors. */
export async function detachByForce(
  ctx: Ctx,
  deps: Pick<VolumeDeps, 'access' | 'fileSystems' | 'paths'>,
  volumeId: string,
  dead?: DeadFileSystem,
): Promise<void> {
  await deps.access.detach(ctx, volumeId, { force: true });
  await endCachedReads(ctx, deps, volumeId, dead);
}

/**
 * Shuts down the file system of a dead device. The files that this host has in its cache are outdated as soon as anybody writes
 * through another device.
 */
export async function endCachedReads(
  ctx: Ctx,
  { fileSystems, paths }: Pick<VolumeDeps, 'fileSystems' | 'paths'>,
  volumeId: string,
  dead?: DeadFileSystem,
): Promise<void> {
  await fileSystems.shutDown(ctx, paths.mountpoint(volumeId), dead).catch((err: unknown) => {
    ctx.log.debug({ volumeId, err }, 'containers may still read outdated files of the volume');
  });
}

/** Takes a device away from the containers that use it, after this host has lost its attachment. */
import type { Ctx } from '../../context.js';
import type { DeadFileSystem } from '../../dataplane/file-systems/file-systems.js';
import type { VolumeDeps } from '../deps.js';

/** For a host that has lost the volume to another one. Containers that have it mounted get I/O errors. */
export async function detachByForce(
  ctx: Ctx,
  deps: Pick<VolumeDeps, 'access' | 'fileSystems' | 'paths'>,
  volumeId: string,
  dead?: DeadFileSystem,
): Promise<void> {
  await deps.access.detach(ctx, volumeId, { force: true });
  await endCachedReads(ctx, deps, volumeId, dead);
}

/** For a dead device: the files that this host has in its cache are outdated as soon as anybody writes through another device. */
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

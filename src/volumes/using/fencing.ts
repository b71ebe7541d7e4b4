/** Takes the data away from a host that has lost its attachment: from another host, or from the containers of this one. */
import type { Ctx } from '../../context.js';
import type { DeadFileSystem } from '../../dataplane/file-systems/file-systems.js';
import { deviceSpec, requirePlanned, type WantedVolume } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { recordsChangedError } from '../volume-errors.js';

/**
 * Cuts all earlier users off from a volume in a shared pool. Asks shared state first, because this host may be an earlier user itself.
 * @throws `unavailable` if the attachment has changed, or if shared state does not answer
 */
export async function fencePreviousUser(
  ctx: Ctx,
  { access, node, records }: Pick<VolumeDeps, 'access' | 'node' | 'records'>,
  wanted: WantedVolume,
): Promise<void> {
  const { id, name } = wanted.volume;
  await records.fetch(ctx, name);
  const attachment = records.attachment(id);
  if (attachment?.node !== node || attachment.epoch !== wanted.attachment?.epoch)
    throw recordsChangedError(name);
  const fence = requirePlanned(access.fence ?? null, 'fence');
  await fence(ctx, deviceSpec(wanted));
}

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

/**
 * Takes the data away from a host that has lost its attachment: from another host, or from the containers of
 * this one.
 */
import type { Ctx } from '../../context.js';
import { LaterEpochError } from '../../dataplane/access/access.js';
import type { DeadFileSystem } from '../../dataplane/file-systems/file-systems.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ConvergeSituation } from '../converge/situation.js';
import { deviceSpec, requirePlanned, type WantedVolume } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { newAttachmentRecord } from '../records/volume.js';
import { recordsChangedError } from '../volume-errors.js';

/**
 * Cuts all earlier users off from a volume in a shared pool. Asks shared state first, because this host may
 * be an earlier user itself.
 * @throws `unavailable` if the attachment has changed, or if shared state or the pool does not answer
 */
export async function fencePreviousUser(ctx: Ctx, deps: VolumeDeps, wanted: WantedVolume): Promise<void> {
  const { access, records } = deps;
  const fence = requirePlanned(access.fence ?? null, 'fence');
  const volume = await confirmAttachment(ctx, deps, wanted);
  try {
    await fence(ctx, deviceSpec(wanted));
  } catch (reason) {
    if (!(reason instanceof LaterEpochError)) throw reason;
    await fence(ctx, deviceSpec(await overtakeEpoch(ctx, deps, wanted, reason.epoch)));
  }
  if (volume.needsFence !== true) return;
  await records.change(ctx, volume, (now) =>
    records.usedBy(now) === deps.node ? { ...now, needsFence: undefined } : now,
  );
}

/** Returns the current record of the volume if the attachment is still valid. */
async function confirmAttachment(
  ctx: Ctx,
  { node, records }: VolumeDeps,
  wanted: WantedVolume,
): Promise<VolumeRecord> {
  const { id, name } = wanted.volume;
  const volume = await records.fetch(ctx, name);
  const attachment = records.attachment(id);
  if (volume?.id !== id || attachment?.node !== node || attachment.epoch !== wanted.attachment?.epoch)
    throw recordsChangedError(name);
  return volume;
}

/**
 * Gives this host an attachment with a higher epoch than the pool's. If the pool knows a later epoch than a
 * valid attachment, somebody has restored older records, and those must not lock all hosts out.
 */
async function overtakeEpoch(
  ctx: Ctx,
  deps: VolumeDeps,
  wanted: WantedVolume,
  epoch: number,
): Promise<WantedVolume> {
  const volume = await confirmAttachment(ctx, deps, wanted);
  const attachment = newAttachmentRecord({ ...volume, epoch }, deps.node);
  if (!(await deps.records.reattach(ctx, volume, attachment))) throw recordsChangedError(volume.name);
  ctx.log.warn(
    { volume: volume.name, epoch },
    'raised the epoch of the volume: its records were older than its data',
  );
  return { ...wanted, attachment };
}

/**
 * Records the attachment of a working device in a shared pool again, after somebody has restored older
 * records. A shared pool has no target that remembers the attachment. Returns true if it has changed the
 * records.
 */
export async function recordLaterDevice(
  ctx: Ctx,
  { node, records }: VolumeDeps,
  { wanted, observed }: Pick<ConvergeSituation, 'wanted' | 'observed'>,
): Promise<boolean> {
  const { id, name } = wanted.volume;
  const epoch = observed.device.laterEpoch;
  if (epoch === undefined || !records.current) return false;
  const volume = await records.fetch(ctx, name);
  if (volume?.id !== id || volume.status !== 'ready' || volume.epoch >= epoch) return false;
  const attachment = newAttachmentRecord({ ...volume, epoch: epoch - 1 }, node);
  if (!(await records.reattach(ctx, volume, attachment))) throw recordsChangedError(name);
  ctx.log.warn({ volume: name }, 'restored the attachment that was missing in etcd');
  return true;
}

/**
 * Detaches the device of a volume that this host has lost to another one. Containers that have it mounted get
 * I/O errors.
 */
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
 * Shuts down the file system of a dead device. The files that this host has in its cache are outdated as soon
 * as anybody writes through another device.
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

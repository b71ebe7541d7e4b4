/**
 * Corrects the attachment of a volume from what its target knows: after etcd was restored, or after this host
 * has lost power.
 */
import type { Ctx } from '../../context.js';
import type { Admission } from '../../dataplane/vsm/targets.js';
import { AppError } from '../../errors.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ConvergeSituation } from '../converge/situation.js';
import type { WantedVolume } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import type { VolumeRecords } from '../records/volume-records.js';
import {
  initiatorIqn,
  attachmentWith,
  newAttachmentRecord,
  isStoredOn,
  replicaOf,
} from '../records/volume.js';
import { recordsChangedError } from '../volume-errors.js';

/**
 * Restores attachments that shared state has lost, e.g. because etcd was restored from an older state backup.
 * The host that stores a volume still knows the attachment, because the spec of its target contains the
 * initiator and its CHAP account. So the host records it again, before it applies the outdated records, which
 * would disconnect containers that write.
 *
 * Returns true if it has changed the records.
 * @throws `unavailable` if the records are older than what the target serves, and cannot be corrected now.
 * The caller must not go on: the target would forget the password of its initiator, which could not log in
 * again.
 */
export async function restoreAttachment(ctx: Ctx, deps: VolumeDeps, wanted: WantedVolume): Promise<boolean> {
  const { node, records, targets } = deps;
  if (!wanted.isStoredHere) return false;
  const served = await targets.readAdmission(wanted.volume.id);
  if (served === null) return false;
  await rejectIfPartlyRestored(ctx, records, wanted.volume, served);
  if (!isAhead(served, records, wanted.volume)) return false;
  try {
    return await recordAttachment(ctx, records, wanted.volume, served);
  } catch (reason) {
    // Without etcd, a host can still use its own volumes.
    if (records.current || served.initiatorIqn !== initiatorIqn(node)) throw reason;
    return false;
  }
}

/**
 * After a restore, the cache may have the newer record of the volume without its attachment, as if it had
 * been released.
 */
async function rejectIfPartlyRestored(
  ctx: Ctx,
  records: VolumeRecords,
  { id, name, epoch }: VolumeRecord,
  served: Admission,
): Promise<void> {
  if (records.attachment(id) !== null || served.epoch !== epoch) return;
  const recorded = await records.recordedEpoch(ctx, name).catch(() => null);
  if (recorded !== null && recorded < served.epoch)
    throw new AppError(
      'unavailable',
      `volume ${name} is unavailable: its records were restored from a state backup, and this host has not received all of them yet. Try again in a moment`,
    );
}

/** @throws `unavailable` if shared state does not answer, or has changed at the same time */
async function recordAttachment(
  ctx: Ctx,
  records: VolumeRecords,
  { id, name }: VolumeRecord,
  served: Admission,
): Promise<boolean> {
  // The cache may be older than the target's spec, so this asks shared state itself.
  const volume = await records.fetch(ctx, name);
  const holder = records.nodes().find((one) => initiatorIqn(one) === served.initiatorIqn);
  if (volume?.id !== id || holder === undefined || !isAhead(served, records, volume)) return false;
  if (!(await records.reattach(ctx, volume, attachmentWith(volume, holder, served))))
    throw recordsChangedError(name);
  ctx.log.warn({ volume: name, holder }, 'restored the attachment that was missing in etcd');
  return true;
}

/**
 * True if the target has a later epoch than the records, or the same one with another secret: each epoch has
 * its own secret.
 */
function isAhead(served: Admission, records: VolumeRecords, volume: VolumeRecord): boolean {
  const attachment = records.attachment(volume.id);
  if (volume.status !== 'ready') return false;
  if (served.epoch !== attachment?.epoch) return served.epoch > volume.epoch;
  return served.chapSecret !== attachment.chapSecret;
}

/**
 * Gives the host that uses a volume a new attachment, because its last writes may be lost.
 *
 * Another host used the volume while this host lost power, or before somebody restored an earlier state of
 * this host. Its last writes may be missing on the disk, so its file system must not go on. With a new
 * attachment, its device fails at once, and the next mount repairs the file system.
 * @throws `unavailable` if another host changes the records
 */
export async function replaceAttachment(
  ctx: Ctx,
  records: VolumeRecords,
  { wanted, observed }: Pick<ConvergeSituation, 'wanted' | 'observed'>,
): Promise<void> {
  const { id, name } = wanted.volume;
  const volume = await records.fetch(ctx, name);
  const attachment = records.attachment(id);
  if (volume?.id !== id || !attachment || attachment.epoch !== observed.target.lostEpoch) return;
  if (!(await records.reattach(ctx, volume, newAttachmentRecord(volume, attachment.node))))
    throw recordsChangedError(name);
  ctx.log.warn(
    { volume: name, holder: attachment.node },
    'this host lost power, crashed or had a disk error, or somebody changed or mounted the backing file, while another host used the volume: containers on that other host get I/O errors until you restart them',
  );
}

/** Notes in etcd that the target has admitted the account of another host. */
export async function recordAdmission(
  ctx: Ctx,
  { node, records, targets }: VolumeDeps,
  volume: VolumeRecord,
): Promise<void> {
  const attachment = records.attachment(volume.id);
  if (!attachment || attachment.admitted === true || attachment.node === node) return;
  if (!isStoredOn(volume, node)) return;
  const { lastAccount } = await targets.observe(ctx, replicaOf(volume));
  if (lastAccount === attachment.chapUser)
    await records.reattach(ctx, volume, { ...attachment, admitted: true });
}

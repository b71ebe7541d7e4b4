/** Builds the records that an adopted volume gets. */
import type { AttachmentRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import type { VolumeDeps } from '../deps.js';
import type { AdoptedRecords } from '../records/adoption-records.js';
import { withAcceptedReplica, withCutoverReplica } from '../records/moving.js';
import {
  activeReplica,
  attachmentWith,
  initiatorIqn,
  newAttachmentRecord,
  storingNode,
} from '../records/volume.js';
import { ownTarget } from '../storing/cutover.js';

/**
 * For a volume without records. Containers may be using it, here or on another host. Its target knows their
 * attachment, so they go on.
 */
export async function newRecordsOf(
  ctx: Ctx,
  deps: VolumeDeps,
  described: VolumeRecord,
  pool: string,
): Promise<AdoptedRecords> {
  const { access, node, records, targets } = deps;
  const served = await targets.readAdmission(described.id);
  const volume: VolumeRecord = {
    ...placedIn(described, node, pool),
    status: 'ready',
    goesToTrash: undefined,
    epoch: served?.epoch ?? 0,
  };
  // The target still admits this host after its last use.
  const isUsedHere = (await access.observe(ctx, volume.id)).state !== 'absent';
  const candidates = isUsedHere ? [node] : records.nodes().filter((other) => other !== node);
  const holder = candidates.find((one) => initiatorIqn(one) === served?.initiatorIqn);
  return {
    volume,
    target: await ownTarget(ctx, deps, volume, pool),
    attachment: served && holder !== undefined ? attachmentWith(volume, holder, served) : null,
  };
}

/**
 * For a volume whose disk has come from a removed host. The last writes of another host that uses it may be
 * lost, so that host gets a new attachment, which ends its device.
 */
export async function relocatedRecordsOf(
  ctx: Ctx,
  deps: VolumeDeps,
  { recorded, attachment }: { readonly recorded: VolumeRecord; readonly attachment: AttachmentRecord | null },
  pool: string,
): Promise<AdoptedRecords> {
  const volume = placedIn(recorded, deps.node, pool);
  const isUsed = attachment !== null && attachment.node !== storingNode(recorded);
  return {
    volume,
    target: await ownTarget(ctx, deps, volume, pool),
    attachment: isUsed ? newAttachmentRecord(volume, attachment.node) : null,
  };
}

function placedIn(volume: VolumeRecord, node: string, pool: string): VolumeRecord {
  return withAcceptedReplica(withCutoverReplica(volume, { node, pool }, activeReplica(volume).generation));
}

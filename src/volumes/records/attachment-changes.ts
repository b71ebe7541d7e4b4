/** The writes of a transaction that gives a volume to a host, or takes it away. */
import { keys } from '../../cluster/state/keys.js';
import type { RecordedChange } from '../../cluster/state/record-cache.js';
import {
  type AttachmentRecord,
  type EvictionRecord,
  records,
  type VolumeRecord,
} from '../../cluster/state/records.js';
import { withAttachment } from './volume.js';

/** Records an attachment, and its epoch in the record of the volume. */
export function putAttachment(volume: VolumeRecord, attachment: AttachmentRecord): RecordedChange[] {
  return [
    { put: keys.attachment(volume.id), value: records.attachment.encode(attachment) },
    { put: keys.volume(volume.name), value: records.volume.encode(withAttachment(volume, attachment)) },
  ];
}

/** Tells a host that it has lost the volume, or that it has to remove what it has of it. */
export function evictFrom(
  node: string,
  {
    volume,
    volumeId,
    epoch,
    incompleteIn,
    isLost,
  }: Pick<EvictionRecord, 'volume' | 'volumeId' | 'epoch' | 'incompleteIn' | 'isLost'>,
): RecordedChange {
  const eviction: EvictionRecord = { schema: 1, volume, volumeId, epoch, incompleteIn, isLost };
  return { put: keys.eviction(node, volumeId), value: records.eviction.encode(eviction) };
}

/**
 * Each volume outside of the trash has one key that contains its ID, so that a transaction can check that an
 * ID is not in use: the key of its target, or a marker if its pool is shared.
 */
import { keys } from '../../cluster/state/keys.js';
import type { RecordedChange } from '../../cluster/state/record-cache.js';
import { records, type TargetRecord, type VolumeRecord } from '../../cluster/state/records.js';
import { hasTarget } from './volume.js';

/** Returns the keys that are all absent if no volume has this ID. */
export function idKeys(volumeId: string): string[] {
  return [keys.target(volumeId), keys.sharedVolume(volumeId)];
}

/** Writes the record of the volume's target, or the marker if it has none. */
export function putIdKey({ id, name }: VolumeRecord, target: TargetRecord | null): RecordedChange {
  if (target !== null) return { put: keys.target(id), value: records.target.encode(target) };
  return { put: keys.sharedVolume(id), value: records.sharedVolume.encode({ schema: 1, volume: name }) };
}

/** Like `putIdKey`, for a volume that may have had the other key before its move. */
export function replaceIdKey(volume: VolumeRecord, target: TargetRecord | null): RecordedChange[] {
  const other = target === null ? keys.target(volume.id) : keys.sharedVolume(volume.id);
  return [putIdKey(volume, target), { delete: other }];
}

/** Deletes what `putIdKey` has written. */
export function deleteIdKey(volume: VolumeRecord): RecordedChange {
  return { delete: hasTarget(volume) ? keys.target(volume.id) : keys.sharedVolume(volume.id) };
}

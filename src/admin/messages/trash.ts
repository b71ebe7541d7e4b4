/** Messages about deleted volumes. */
import type { EarlyDeletion } from '../../cluster/state/records.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { RestoredVolume } from '../../volumes/trash/trash-service.js';

/** GET /v1/trash. The most recently deleted volume comes first. */
export interface TrashMessage {
  readonly volumes: readonly DeletedVolumeMessage[];
}

/** A volume that can be restored. */
export type DeletedVolumeMessage = DeletedVolumeView;

/** GET /v1/trash/early-deletions. The most recent one comes first. */
export interface EarlyDeletionsMessage {
  readonly deletions: readonly EarlyDeletion[];
}

/** POST /v1/trash/restore */
export type RestoreMessage = RestoredVolume;

/** Messages about deleted volumes. */
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { RestoredVolume } from '../../volumes/trash/trash-service.js';

/** GET /v1/trash. The most recently deleted volume comes first. */
export interface TrashMessage {
  readonly volumes: readonly DeletedVolumeMessage[];
}

/** A volume that can be restored. */
export type DeletedVolumeMessage = DeletedVolumeView;

/** POST /v1/trash/restore */
export type RestoreMessage = RestoredVolume;

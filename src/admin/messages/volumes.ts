/** Messages about volumes. */
import type { MoveRequest } from '../../services/moves/moves.js';
import type { VolumeView } from '../../volumes/requests/volume-service.js';

/** GET /v1/volumes */
export interface VolumesMessage {
  readonly volumes: readonly VolumeMessage[];
}

/** A volume as this host sees it. */
export interface VolumeMessage extends VolumeView {
  /** Disk space that the volume takes in its pool; `status.usedBytes` is what its files use. Null unless this host stores the volume. */
  readonly usedBytes?: number | null;
}

/** POST /v1/resizes. Answers with `BegunMessage`, before the volume has grown. */
export interface ResizeRequest {
  readonly volume: string;
  /** As in `docker volume create -o size`. */
  readonly size: string;
}

/** POST /v1/moves. Answers with `BegunMoveMessage`, before the volume has moved. */
export type VolumeMoveRequest = Omit<MoveRequest, 'after'>;

/** The answer to `VolumeMoveRequest`. */
export interface BegunMoveMessage {
  /** The ID of the operation; null if the volume is in that place already. */
  readonly id: string | null;
}

/** POST /v1/volumes/update */
export interface UpdateRequest {
  readonly volume: string;
  /** As in `docker volume create -o`. */
  readonly options: Readonly<Record<string, string>>;
}

import type { VolumeView } from '../../volumes/requests/volume-service.js';

/** GET /v1/volumes */
export interface VolumesMessage {
  readonly volumes: readonly VolumeMessage[];
}

/** A volume as this host sees it. */
export interface VolumeMessage extends VolumeView {
  /**
   * Disk space that the volume takes in its pool; `status.usedBytes` is what its files use. Null unless this
   * host stores the volume.
   */
  readonly allocatedBytes?: number | null;
}

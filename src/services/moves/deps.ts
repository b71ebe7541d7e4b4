import type { OwnEvents } from '../../docker/own-events.js';
import type { Link } from '../../cluster/link/link.js';
import type { Operations } from '../../operations/operations.js';
import type { VolumeUsers } from '../../operations/volume-users.js';
import type { VolumeWork } from '../../volumes/converge/volume-work.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import type { SnapshotChanges } from '../../volumes/snapshot-changes.js';

type OfVolumes =
  | 'node'
  | 'records'
  | 'liveness'
  | 'duplicate'
  | 'inventory'
  | 'scheduler'
  | 'isBeingTakenDown'
  | 'paths'
  | 'pools'
  | 'targets'
  | 'fileSystems'
  | 'snapshotSpace'
  | 'failoverAfterMs'
  | 'maxVolumes'
  | 'mountTimeoutMs'
  | 'targetAddress'
  | 'targetPorts';

export interface MoveDeps extends Pick<VolumeDeps, OfVolumes> {
  readonly link: Link;
  readonly users: VolumeUsers;
  readonly work: VolumeWork;
  readonly operations: Operations;
  readonly snapshotChanges: SnapshotChanges;
  readonly events: Pick<OwnEvents, 'note'>;
}

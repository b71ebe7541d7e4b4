import type { OwnEvents } from '../../docker/own-events.js';
import type { LinkCalls } from '../../cluster/link/link.js';
import type { Operations } from '../../operations/operations.js';
import type { VolumeWork } from '../../volumes/converge/volume-work.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import type { SpaceReports } from '../../volumes/space/space-reports.js';
import type { SnapshotChanges } from '../../volumes/snapshot-changes.js';

type OfVolumes =
  | 'node'
  | 'records'
  | 'liveness'
  | 'pools'
  | 'targets'
  | 'fileSystems'
  | 'paths'
  | 'pauses'
  | 'stopping'
  | 'snapshotSpace';

export interface SnapshotDeps extends Pick<VolumeDeps, OfVolumes> {
  readonly link: Pick<LinkCalls, 'request'>;
  readonly spaces: SpaceReports;
  readonly work: VolumeWork;
  readonly operations: Operations;
  readonly snapshotChanges: SnapshotChanges;
  readonly events: Pick<OwnEvents, 'note'>;
}

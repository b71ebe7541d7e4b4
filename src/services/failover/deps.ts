import type { DiskWatch } from '../../dataplane/disk-watch.js';
import type { SendingDeps } from '../projects/sending/deps.js';
import type { Liveness } from '../../volumes/records/liveness.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { ReceivedBundles } from './bundles.js';
import type { FailoverRecords } from './records.js';

export interface FailoverDeps extends SendingDeps {
  readonly records: VolumeRecords;
  readonly disks: Pick<DiskWatch, 'failingMs' | 'problem' | 'require'>;
  readonly liveness: Liveness;
  readonly failovers: FailoverRecords;
  readonly bundles: ReceivedBundles;
  /**
   * True if `project protect` has asked for the failover of this project, whose containers mount these
   * volumes.
   */
  readonly isAskedByProtection: (name: string, volumes: readonly string[]) => boolean;
}

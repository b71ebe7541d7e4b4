/** The dependencies of the driver's calls and of upkeep. `connectVolumes` in build.ts fills them in. */
import type { Adoption } from './adoption/adoption.js';
import type { Describer } from './adoption/describer.js';
import type { Converger } from './converge/converge.js';
import type { VolumeWork } from './converge/volume-work.js';
import type { VolumeDeps } from './deps.js';
import type { SpaceReports } from './space/space-reports.js';
import type { LateReleases } from './using/late-releases.js';
import type { WaitingContainers } from './waiting/waiting-containers.js';

/**
 * Adds the parts that are themselves built from `VolumeDeps`. All callers share them, and with them the lock
 * of each volume.
 */
export interface ConnectedDeps extends VolumeDeps {
  readonly converger: Converger;
  readonly work: VolumeWork;
  readonly adoption: Adoption;
  readonly describer: Describer;
  readonly spaces: SpaceReports;
  readonly lateReleases: LateReleases;
  readonly waiting: WaitingContainers;
}

import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import type { Operations } from '../../operations/operations.js';
import type { Populator } from '../../operations/populating/populator.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import type { VolumeKey } from '../../volumes/records/volume-records.js';
import type { UserDisk } from '../../dataplane/user-files/disk.js';
import type { ProjectDeps } from '../projects/deps.js';
import type { ProjectLocks } from '../projects/project-locks.js';
import type { ProjectReports } from '../projects/reports.js';
import type { ProjectTracker } from '../projects/tracker.js';
import type { Directories } from './directories.js';

export interface ImportDeps extends Pick<
  VolumeDeps,
  'node' | 'records' | 'defaults' | 'paths' | 'pools' | 'trash'
> {
  readonly engine: DockerClient;
  readonly populator: Populator;
  readonly operations: Operations;
  readonly renameVolume: (ctx: Ctx, volume: VolumeKey, newName: string) => Promise<void>;
  /** Takes the ID of an import. */
  readonly directoriesOf: (operation: string) => Directories;
  readonly disk: Pick<UserDisk, 'readFile' | 'realPathOf' | 'write'>;
  readonly tracker: ProjectTracker;
}

export interface ProtectionDeps extends ImportDeps, Pick<ProjectDeps, 'definitions' | 'files' | 'snapshots'> {
  readonly projects: ProjectDeps;
  readonly locks: ProjectLocks;
  readonly reports: Pick<ProjectReports, 'extensions' | 'ownerOf'>;
}

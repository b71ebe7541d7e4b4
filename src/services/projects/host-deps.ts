import type { DockerClient } from '../../docker/client.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { ProjectStore } from './store.js';

/** What it takes to look at the projects of this host. */
export interface ProjectHostDeps {
  /** This host. */
  readonly node: string;
  readonly engine: DockerClient;
  readonly files: ProjectStore;
  readonly records: VolumeRecords;
}

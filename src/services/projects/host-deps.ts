import type { DockerClient } from '../../docker/client.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { ManifestFiles } from './manifest-files.js';

/** What it takes to look at the projects of this host. */
export interface ProjectHostDeps {
  /** This host. */
  readonly node: string;
  readonly engine: DockerClient;
  readonly files: ManifestFiles;
  readonly records: VolumeRecords;
}

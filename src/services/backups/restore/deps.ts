/** What all parts of a restore use. */
import type { Operations } from '../../../operations/operations.js';
import type { VolumeDeps } from '../../../volumes/deps.js';
import type { VolumeService } from '../../../volumes/requests/volume-service.js';
import type { DockerClient } from '../../../docker/client.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import type { ManifestFiles } from '../../projects/manifest-files.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import type { Repositories } from '../repositories/repositories.js';
import type { Restic } from '../restic/restic.js';
import type { Notifications } from '../../../cluster/notifications/notifications.js';
import type { RestoreKindDeps } from './restore-kinds.js';

export interface RestoreDeps
  extends RestoreKindDeps, Pick<VolumeDeps, 'pools' | 'defaults' | 'extensions' | 'link'> {
  readonly operations: Operations;
  readonly restic: Pick<Restic, 'list' | 'listAll' | 'listFiles' | 'readFile' | 'restore'>;
  readonly repositories: Repositories;
  readonly notifications: Pick<Notifications, 'noteFormer'>;
  readonly service: Pick<VolumeService, 'get' | 'remove'>;
  readonly engine: Pick<DockerClient, 'create' | 'inspect' | 'registerVolume'>;
  readonly disk: Pick<UserDisk, 'withMount' | 'writablePaths'>;
  readonly tracker: Pick<ProjectTracker, 'change'>;
  readonly files: Pick<ManifestFiles, 'findState'>;
}

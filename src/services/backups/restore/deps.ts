/** What all parts of a restore use. */
import type { Operations } from '../../../operations/operations.js';
import type { VolumeDeps } from '../../../volumes/deps.js';
import type { VolumeService } from '../../../volumes/requests/volume-service.js';
import type { DockerClient } from '../../../docker/client.js';
import type { HostDisk } from '../../../dataplane/user-files/disk.js';
import type { ProjectStore } from '../../projects/store.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import type { Repositories } from '../repositories/repositories.js';
import type { Restic } from '../restic/restic.js';
import type { Notifications } from '../../../cluster/notifications/notifications.js';
import type { RestoreKindDeps } from './restore-kinds.js';
import type { Preflight } from '../../projects/preflight/preflight.js';

export interface RestoreDeps
  extends RestoreKindDeps, Pick<VolumeDeps, 'pools' | 'defaults' | 'extensions' | 'link'> {
  readonly operations: Operations;
  readonly restic: Restic;
  readonly repositories: Repositories;
  readonly notifications: Notifications;
  readonly service: VolumeService;
  readonly engine: DockerClient;
  readonly disk: HostDisk;
  readonly preflight: Preflight;
  readonly tracker: ProjectTracker;
  readonly files: ProjectStore;
}

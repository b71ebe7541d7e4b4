import type { Link } from '../../../cluster/link/link.js';
import type { Operations } from '../../../operations/operations.js';
import type { Definitions } from '../../projects/definition/definitions.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import type { ProjectStore } from '../../projects/store.js';
import type { ProjectReports } from '../../projects/reports.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import type { ProjectSummaries } from '../projects/summaries.js';
import type { PrivateSnapshots } from '../../snapshots/private-snapshots.js';
import type { SnapshotService } from '../../snapshots/snapshot-service.js';
import type { State } from '../../../cluster/state/state.js';
import type { DockerClient } from '../../../docker/client.js';

import type { VolumeDeps } from '../../../volumes/deps.js';
import type { Integrity } from '../repositories/integrity.js';
import type { Repositories } from '../repositories/repositories.js';
import type { AllowedRepositories } from '../restic/allowed-repositories.js';
import type { Restic } from '../restic/restic.js';
import type { BackupReports } from '../watch/backup-reports.js';
import type { Notifications } from '../../../cluster/notifications/notifications.js';

export interface MakingDeps extends Pick<
  VolumeDeps,
  'node' | 'extensions' | 'records' | 'liveness' | 'duplicate' | 'paths' | 'pools'
> {
  readonly state: Pick<State, 'get' | 'transact'>;
  readonly link: Link;
  readonly operations: Operations;
  readonly restic: Restic;
  readonly repositories: Repositories;
  readonly allowed: Pick<AllowedRepositories, 'rejectForHostFiles'>;
  readonly integrity: Pick<Integrity, 'check'>;
  readonly reports: BackupReports;
  readonly notifications: Pick<Notifications, 'list'>;
  readonly snapshots: Pick<SnapshotService, 'estimate'>;
  readonly privateSnapshots: PrivateSnapshots;
  readonly engine: DockerClient;
  readonly files: Pick<ProjectStore, 'findDefinition' | 'findState'>;
  readonly definitions: Pick<Definitions, 'withPresentFiles'>;
  readonly disk: Pick<UserDisk, 'realPathOf' | 'withMount'>;
  readonly tracker: Pick<ProjectTracker, 'change' | 'placesOf' | 'protectedProjects' | 'inspect'>;
  readonly projectReports: Pick<ProjectReports, 'owners'>;
  readonly summaries: ProjectSummaries;
  /** The setting CLUSTER_API of this host. */
  readonly sharesEngine: boolean;
  /** The setting DATA_DIR: a second path of the state directory. */
  readonly dataDirectory?: string | undefined;
  /** For how long a scheduled backup may hold writers. */
  readonly maxHoldMs: number;
}

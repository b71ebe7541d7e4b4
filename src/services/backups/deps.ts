import type { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { CopiesApi } from '../copies/front.js';
import type { Core } from '../core.js';
import type { Projects } from '../projects/front.js';
import type { ProjectSummaries } from './projects/summaries.js';
import type { PrivateSnapshots, SnapshotService } from '../snapshots/front.js';

import type { SavedFiles } from './making/saved-files.js';
import type { Integrity } from './repositories/integrity.js';
import type { Repositories } from './repositories/repositories.js';
import type { AllowedRepositories } from './restic/allowed-repositories.js';
import type { Restic } from './restic/restic.js';
import type { RepositorySetup } from './restic/setup.js';
import type { Reports } from './watch/reports.js';

/** The core, and the objects that the parts of this service share. */
export interface BackupDeps extends Core {
  readonly projects: Projects;
  readonly snapshots: SnapshotService;
  readonly privateSnapshots: PrivateSnapshots;
  readonly restic: Restic;
  readonly setup: RepositorySetup;
  readonly repositories: Repositories;
  readonly allowed: AllowedRepositories;
  readonly integrity: Integrity;
  readonly savedFiles: SavedFiles;
  /** By project (making/container-lock.ts). */
  readonly containerLocks: KeyedMutex;
  readonly reports: Reports;
  readonly summaries: ProjectSummaries;
  /** For how long a scheduled backup may hold writers. */
  readonly maxHoldMs: number;
  readonly copies: CopiesApi;
}

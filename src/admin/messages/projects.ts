/** Messages about the snapshots of Compose projects. */
import type { FailoverView } from '../../services/failover/view.js';
import type { ListedProject, ProjectProblem } from '../../services/projects/project-requests.js';

export type { FailoverView };
export type { Configuration, SavedFile, Service } from '../../services/projects/manifest.js';
export type {
  BegunMove,
  BegunRollback,
  BegunSnapshot,
  BegunUpdate,
  ListedProject,
  ListedSnapshot,
  PreparedUpdate,
  ProjectMoveRequest,
  ProjectRollbackRequest,
  ProjectSnapshotRequest,
  ProjectSnapshotView,
  ProjectView,
  ProjectUpdateRequest,
} from '../../services/projects/project-requests.js';

/** GET /v1/projects */
export interface ProjectsMessage {
  readonly projects: readonly ListedProject[];
}

/** GET /v1/project-problems */
export interface ProjectProblemsMessage {
  /** Of this host. */
  readonly problems: readonly ProjectProblem[];
}

/** GET /v1/failovers */
export interface FailoversMessage {
  /** The name of this host. */
  readonly host: string;
  /** Of all hosts. */
  readonly failovers: readonly FailoverView[];
}

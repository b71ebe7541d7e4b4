import type { Rollbacks, SnapshotService } from '../snapshots/front.js';
import type { Definitions } from './definition/definitions.js';
import type { Parser } from './definition/parser.js';
import type { Core } from '../core.js';
import type { LocalNames } from '../imports/front.js';
import type { Moves } from '../moves/front.js';
import type { CrashLoops } from './health/crash-loops.js';
import type { Forwarding } from './hosts/forwarding.js';
import type { Preflight } from './preflight/preflight.js';
import type { ProjectReports } from './reports.js';
import type { ProjectHosts } from './sending/project-hosts.js';
import type { ProjectStore } from './store.js';
import type { ProjectTracker } from './tracker.js';

/** The core, and the objects that the parts of this service share. No other service gets them. */
export interface ProjectDeps extends Core {
  readonly store: ProjectStore;
  readonly definitions: Definitions;
  readonly parser: Parser;
  readonly tracker: ProjectTracker;
  readonly reports: ProjectReports;
  readonly crashLoops: CrashLoops;
  readonly hosts: ProjectHosts;
  readonly forwarding: Forwarding;
  readonly preflight: Preflight;
  readonly snapshots: SnapshotService;
  readonly rollbacks: Rollbacks;
  readonly localNames: LocalNames;
  readonly moves: Moves;
  /** How long all containers must keep running on the new host of a move. */
  readonly settleMs: number;
}

/** Connects the long work on volumes: starts the runner with all kinds of operations, and returns what begins them. */
import type { ResizeRequests } from '../admin/routes/resize.js';
import type { RestoreRequests } from '../services/backups/restore/restore-requests.js';
import { Restores } from '../services/backups/restore/restores.js';
import { type BackupWatch, buildBackupWatch } from '../services/backups/watch/build.js';
import type { Ctx } from '../context.js';
import { createDockerVolumes } from '../docker/docker-volumes.js';
import { OwnEvents } from '../docker/own-events.js';
import { isAborted, sleepToBeat } from '../lib/sleep.js';
import { type StartedMoves, startMoves } from '../services/moves/build.js';
import { createDrains, type Drains } from '../services/moves/drain.js';
import type { Imports } from '../services/imports/imports.js';
import { relieveLostHosts } from '../operations/lost-hosts.js';
import { beginResize, resizeKind } from '../operations/resize.js';
import { startRunner } from '../operations/runner.js';
import type { ProjectMoveRequests, ProjectRequests } from '../services/projects/project-requests.js';
import { type BuiltSnapshots, buildSnapshots } from '../services/snapshots/build.js';
import type { PopulatingKindDeps } from '../services/snapshots/populating/populating-kind.js';
import type { Rollbacks } from '../services/snapshots/rollbacks.js';
import { startUndo } from '../services/snapshots/undo.js';
import type { Volumes } from '../volumes/build.js';
import { type BackupRuns, startBackupRuns } from './backup-runs.js';
import { type Backups, buildBackups } from './backups.js';
import { type StartedFailover, startFailover } from './failover.js';
import { buildImports } from './imports.js';
import { buildProjectMoves, buildProjects, type ProjectParts } from './projects.js';

/** What begins operations, and what they report. */
export interface LongWork extends StartedFailover {
  readonly resizes: ResizeRequests;
  readonly snapshots: BuiltSnapshots;
  readonly rollbacks: Rollbacks;
  readonly populating: PopulatingKindDeps;
  readonly moves: StartedMoves;
  readonly drains: Drains;
  readonly imports: Imports;
  readonly projects: ProjectRequests;
  readonly projectMoves: ProjectMoveRequests;
  readonly backups: Backups;
  readonly backupRuns: BackupRuns;
  readonly watch: BackupWatch;
  readonly restores: RestoreRequests;
  readonly events: OwnEvents;
  /** Returns the names of the volumes whose controller this host has become. */
  readonly relieveLostHosts: (ctx: Ctx) => Promise<string[]>;
}

/** Other regular tasks wake the process at the same beat. */
const SCHEDULES_MS = 60_000;

/** Runs the operations of this host, and follows its schedules, until the signal aborts. */
export function startLongWork(ctx: Ctx, parts: ProjectParts, volumes: Volumes): LongWork {
  const { cluster, host } = parts;
  const { engine } = host;
  const { link, liveness, localRequests, operations, records, state } = cluster;
  const { deps, releaseFromUnavailableHost, store, upkeep, work } = volumes;
  const { node } = deps;
  const events = new OwnEvents();
  const resizing = { liveness, node, operations, records, store, upkeep };
  const snapshots = buildSnapshots(ctx, { ...deps, events, link, operations, spaces: volumes.spaces, work });
  const { privateSnapshots, service, summaries } = snapshots;
  const given = { engine, events, link, operations, releaseFromUnavailableHost, summaries, work };
  const undo = startUndo(ctx, { ...deps, ...given, service: volumes.service, snapshots: service });
  const { populator, kinds, rollbacks, users } = undo;
  const dockerVolumes = createDockerVolumes(host.paths.view(host.config.dockerSocket));
  const populating = { dockerVolumes, populator, node, operations, records, users };
  const moves = startMoves(ctx, { ...deps, ...given });
  const drains = createDrains({ ...deps, moves, operations, state });
  const imports = buildImports(parts, { ...deps, ...populating });
  const projects = buildProjects(parts, { events, rollbacks, snapshots: service, volumes: volumes.service });
  const projectMoves = buildProjectMoves(ctx, parts, projects, moves);
  const backups = buildBackups(ctx, parts, events);
  const watch = buildBackupWatch({ ...deps, ...backups, events, populator, operations, state });
  const { integrity, notifications, reports } = watch;
  volumes.trash.earlyDeletions.start(ctx, {
    events,
    notify: (caller, text) => notifications.send(caller, { outcome: 'failure', text, otherProblems: [] }),
  });
  const making = {
    ...deps,
    ...backups,
    integrity,
    notifications,
    privateSnapshots,
    projects,
    reports,
    snapshots: service,
    users,
  };
  const backupRuns = startBackupRuns(ctx, parts, making);
  const restoring = { ...deps, ...populating, ...backups, notifications, operations, reports };
  const restores = new Restores({ ...restoring, jobs: host.jobs, service: volumes.service });
  const backupKinds = [...backupRuns.kinds, ...restores.kinds, watch.verifications.kind];
  const higherKinds = [imports.kind, ...projects.kinds, ...projectMoves.kinds, ...backupKinds];
  void host.jobs.removeLeftovers(ctx);
  const allKinds = [resizeKind(resizing), snapshots.kind, ...kinds, moves.kind, drains.kind, ...higherKinds];
  const running = { ...deps, state, operations, localRequests, events, kinds: allKinds };
  startRunner(ctx, { ...running, converge: (caller, name) => work.lockAndConverge(caller, name) });
  for (const { schedules } of [undo, watch, backupRuns]) void followSchedules(ctx, schedules);
  const ofRunner = { events, relieveLostHosts: (caller: Ctx) => relieveLostHosts(caller, running) };
  const resizes: ResizeRequests = { begin: ({ volume, size }) => beginResize(ctx, resizing, volume, size) };
  const ofBackups = { backups, backupRuns, restores, watch };
  const ofMoves = {
    moves,
    drains,
    projectMoves,
    ...startFailover(ctx, parts, projectMoves.deps, volumes),
  };
  return {
    resizes,
    snapshots,
    rollbacks,
    populating,
    imports,
    projects,
    ...ofRunner,
    ...ofMoves,
    ...ofBackups,
  };
}

/** `check` must never reject. */
async function followSchedules(ctx: Ctx, schedules: { check(ctx: Ctx): Promise<void> }): Promise<void> {
  while (!ctx.signal.aborted) {
    await sleepToBeat(SCHEDULES_MS, ctx.signal);
    if (!isAborted(ctx.signal)) await schedules.check(ctx);
  }
}

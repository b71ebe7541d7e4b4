/** Connects the making of backups with the engine, the snapshots and the repositories. */
import type { BackupRunRouteDeps } from '../admin/routes/backup-runs.js';
import { type Making, startMaking } from '../services/backups/making/build.js';
import type { MakingDeps } from '../services/backups/making/deps.js';
import type { Ctx } from '../context.js';
import { createRunInContainer } from '../docker/container-commands.js';
import { createProjectEngine } from '../docker/project-engine.js';
import type { OperationKind } from '../operations/operation.js';
import type { BackupParts } from './backups.js';

type OfHost =
  'state' | 'link' | 'operations' | 'containers' | 'engine' | 'runInContainer' | 'jobs' | 'maxHoldMs';

/** What makes backups. */
export interface BackupRuns extends Pick<Making, 'schedules'> {
  readonly routes: BackupRunRouteDeps;
  /** For the runner. */
  readonly kinds: readonly OperationKind[];
}

/** Builds it, and serves other hosts until the signal aborts. */
export function startBackupRuns(
  ctx: Ctx,
  { cluster, host }: BackupParts,
  given: Omit<MakingDeps, OfHost>,
): BackupRuns {
  const { link, operations, state } = cluster;
  const { config, engine, jobs, paths } = host;
  const socket = paths.view(config.dockerSocket);
  const { kinds, schedules, service } = startMaking(ctx, {
    ...given,
    state,
    link,
    operations,
    jobs,
    containers: engine,
    engine: createProjectEngine(socket),
    runInContainer: createRunInContainer(socket),
    maxHoldMs: config.backupMaxHoldMs,
  });
  return { kinds, schedules, routes: { ctx, service, state, repositories: given.repositories } };
}

/**
 * Tells the restore of a lost host's project from a test. If that host returns, its copy is outdated, and
 * must make no backups. A test must never end the backups of its original.
 */
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectState } from '../model/state.js';

/** Adds `restoredAloneAt` to the state after a restore, unless a host that answers has the project too. */
export function withRestoreTime(
  { liveness, node, reports }: Pick<ProjectDeps, 'liveness' | 'node' | 'reports'>,
  before: ProjectState,
  after: ProjectState,
): ProjectState {
  const isRestored = after.lineage !== before.lineage || after.rolledBack !== before.rolledBack;
  const isTest = reports
    .owners()
    .some((one) => one.node !== node && one.lineage === after.lineage && !isUnavailable(liveness, one.node));
  return isRestored && !isTest ? { ...after, restoredAloneAt: new Date().toISOString() } : after;
}

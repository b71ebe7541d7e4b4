/**
 * Tells the restore of a lost host's project from a test. If that host returns, its copy is outdated, and
 * must make no backups. A test must never end the backups of its original.
 */
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { ProjectDeps } from '../deps.js';
import type { ProjectState } from '../model/state.js';
import { type ProjectRecord, successorOf } from './records.js';

/** A shorter absence may be a reboot. After `host rm`, a host has no records, so nobody needs to wait. */
const MIN_ABSENCE_MS = 5 * 60_000;

/** Adds `restoredAloneAt` after a restore, unless a host that is not lost has the project too. */
export function withRestoreTime(
  { liveness, node, reports }: Pick<ProjectDeps, 'liveness' | 'node' | 'reports'>,
  before: ProjectState,
  after: ProjectState,
): ProjectState {
  const isRestored = after.lineage !== before.lineage || after.rolledBack !== before.rolledBack;
  const known = reports.known();
  // While an original is down, a test copy counts as its owner. What a move has left has the ID of its owner.
  const mayBeOriginal = (one: ProjectRecord) => {
    const owner = reports.ownerOf(one);
    return owner === undefined || (owner.id !== one.id && successorOf(one, known) === undefined);
  };
  const isTest = known
    .filter((one) => one.node !== node && one.lineage === after.lineage)
    .some((one) => !isUnavailable(liveness, one.node, MIN_ABSENCE_MS) && mayBeOriginal(one));
  return isRestored && !isTest ? { ...after, restoredAloneAt: new Date().toISOString() } : after;
}

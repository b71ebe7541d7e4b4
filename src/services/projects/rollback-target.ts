/** Chooses the snapshot for a rollback without `--at`. */
import type { ProjectSnapshotView, SnapshotSummary } from './project-requests.js';

const DAY_MS = 24 * 3_600_000;
/** An update on Friday night is noticed on Monday. After a week, a rollback is for another mistake. */
export const RECENT_MS = 7 * DAY_MS;

type Candidate = Pick<ProjectSnapshotView, 'createdAt' | 'kind' | 'update' | 'version'>;

/** The snapshots of a project, the oldest first, and the version of its present containers. */
interface History<Snapshot> {
  readonly snapshots: readonly Snapshot[];
  readonly version: string;
}

/** True if the software of a snapshot has run on its data. A late one may have migrated data, or has none. */
export function isState({ update }: Pick<SnapshotSummary, 'update'>): boolean {
  return update?.isLate !== true;
}

/** Returns the newest state up to this snapshot that the user has not given up by a rollback. */
export function stateUpTo<Snapshot extends Pick<SnapshotSummary, 'kind' | 'update'>>(
  snapshots: readonly Snapshot[],
  last: Snapshot,
): Snapshot | undefined {
  if (isState(last)) return last;
  return snapshots
    .slice(0, snapshots.indexOf(last))
    .findLast((one) => one.kind !== 'rollback' && isState(one));
}

/** Returns the snapshot for a rollback of both software and data. */
export function defaultSnapshot<Snapshot extends Candidate>(
  history: History<Snapshot>,
  nowMs: number,
): Snapshot | undefined {
  const last = lastPoint(history, nowMs);
  return last && stateUpTo(history.snapshots, last);
}

/**
 * Returns the last snapshot from before a recent update. Otherwise, or if a user has taken one since, it is
 * the newest one that no rollback has made. A repeated command gets the same one. It may have no data.
 * @param keepData no data is at stake, so the age of the update does not matter
 */
export function lastPoint<Snapshot extends Candidate>(
  { snapshots, version }: History<Snapshot>,
  nowMs: number,
  keepData = false,
): Snapshot | undefined {
  const earlier = snapshots.slice(0, snapshots.findLastIndex(({ kind }) => kind !== 'rollback') + 1);
  const newest = earlier.at(-1);
  // If rollbacks have followed, the first one has kept the updated project.
  const updated = snapshots[earlier.length]?.version ?? version;
  const before = earlier.findLast((one) => one.kind !== 'schedule' || one.version !== updated);
  // A rollback has dealt with the last update, and the project has run since.
  if (before === undefined || before.kind === 'rollback') return newest;
  // An update can fail after its migration, and before it replaces a container.
  const isUpdated = before.kind === 'update' || before.version !== updated;
  const isRecent = nowMs - Date.parse(before.createdAt) <= RECENT_MS;
  return isUpdated && (isRecent || keepData) ? before : newest;
}

/** Returns an older snapshot that the user may mean instead of the default one. */
export function earlierChoice(
  snapshots: readonly ProjectSnapshotView[],
  chosen: ProjectSnapshotView,
): ProjectSnapshotView | undefined {
  const before = snapshots.slice(0, snapshots.indexOf(chosen));
  const older = before.filter(({ kind }) => kind !== 'rollback').filter(isState);
  if (chosen.kind !== 'update') return older.findLast(({ kind }) => kind === 'update');
  // The last update may have been an attempt to repair an earlier one, unless a rollback has dealt with that.
  const sinceMs = Date.parse(chosen.createdAt) - DAY_MS;
  const open = before.slice(before.findLastIndex(({ kind }) => kind === 'rollback') + 1).filter(isState);
  return open.find(({ createdAt, kind }) => kind === 'update' && Date.parse(createdAt) >= sinceMs);
}

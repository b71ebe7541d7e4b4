/** Chooses the snapshot for a rollback without `--at`. */
import {
  ancestorsOf,
  DAY_MS,
  isMidUpdate,
  type Point,
  RECENT_MS,
  sinceRollback,
  statesOf,
  takesBack,
} from '../snapshots/history.js';

/** The snapshots of a project, the oldest first, and the version of its present containers. */
interface History<Snapshot> {
  readonly snapshots: readonly Snapshot[];
  readonly version: string;
}

/** Returns the newest state up to this snapshot that the user has not given up by a rollback. */
export function stateUpTo<Snapshot extends Point>(
  snapshots: readonly Snapshot[],
  last: Snapshot,
): Snapshot | undefined {
  return newestUpTo(snapshots, last, statesOf(snapshots));
}

function newestUpTo<Snapshot>(
  snapshots: readonly Snapshot[],
  last: Snapshot,
  candidates: readonly Snapshot[],
): Snapshot | undefined {
  return snapshots.slice(0, snapshots.indexOf(last) + 1).findLast((one) => candidates.includes(one));
}

/**
 * Returns the snapshot for a rollback of both software and data.
 * @param keepData for the software alone
 */
export function defaultSnapshot<Snapshot extends Point>(
  history: History<Snapshot>,
  nowMs: number,
  keepData = false,
): Snapshot | undefined {
  const { snapshots } = history;
  const last = lastPoint(history, nowMs, keepData);
  const candidates = keepData ? ancestorsOf(snapshots, 'software') : statesOf(snapshots);
  return last && newestUpTo(snapshots, last, candidates);
}

/**
 * Returns the last snapshot from before a recent update. Otherwise, or if a user has taken one since, it is
 * the newest one that no rollback has made. A repeated command gets the same one. It may be no state, or one
 * that the user has given up.
 * @param keepData no data is at stake, so the age of the update does not matter
 */
export function lastPoint<Snapshot extends Point>(
  history: History<Snapshot>,
  nowMs: number,
  keepData = false,
): Snapshot | undefined {
  // A rollback of the data alone undoes no update.
  const snapshots = history.snapshots.filter((one) => one.kind !== 'rollback' || takesBack(one, 'software'));
  const earlier = snapshots.slice(0, snapshots.findLastIndex(({ kind }) => kind !== 'rollback') + 1);
  const newest = earlier.at(-1);
  // If rollbacks have followed, the first one has kept the updated project.
  const updated = snapshots[earlier.length]?.version ?? history.version;
  const before = earlier.findLast(
    (one) => one.kind !== 'schedule' || (one.version !== updated && !isMidUpdate(history.snapshots, one)),
  );
  // A rollback has dealt with the last update, and the project has run since.
  if (before === undefined || before.kind === 'rollback') return newest;
  // An update can fail after its migration, and before it replaces a container.
  const isUpdated = before.kind === 'update' || before.version !== updated;
  const isRecent = nowMs - Date.parse(before.createdAt) <= RECENT_MS;
  return isUpdated && (isRecent || keepData) ? before : newest;
}

/** Returns an older snapshot that the user may mean instead of the default one. */
export function earlierChoice<Snapshot extends Point>(
  snapshots: readonly Snapshot[],
  chosen: Snapshot,
): Snapshot | undefined {
  const before = snapshots.slice(0, snapshots.indexOf(chosen));
  const updates = statesOf(snapshots).filter((one) => one.kind === 'update' && before.includes(one));
  if (chosen.kind !== 'update') return updates.at(-1);
  // The last update may have been an attempt to repair an earlier one, unless a rollback has dealt with that.
  const sinceMs = Date.parse(chosen.createdAt) - DAY_MS;
  return sinceRollback(before).find((one) => updates.includes(one) && Date.parse(one.createdAt) >= sinceMs);
}

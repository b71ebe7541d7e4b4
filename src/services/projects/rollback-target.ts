/** Chooses the snapshot for a rollback without `--at`. */
import type { ProjectSnapshotView } from './project-requests.js';

const DAY_MS = 24 * 3_600_000;
/** An update on Friday night is noticed on Monday. After a week, a rollback is for another mistake. */
const RECENT_MS = 7 * DAY_MS;

/**
 * Returns the last snapshot from before a recent update. Otherwise, or if a user has taken one since, it is
 * the newest one that no rollback has made. A repeated command gets the same one.
 * @param keepData no data is at stake, so the age of the update does not matter
 */
export function defaultSnapshot<Snapshot extends Pick<ProjectSnapshotView, 'createdAt' | 'kind' | 'version'>>(
  { snapshots, version }: { readonly snapshots: readonly Snapshot[]; readonly version: string },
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
  const older = before.filter(({ kind }) => kind !== 'rollback');
  if (chosen.update?.isLate) return older.at(-1);
  if (chosen.kind !== 'update') return older.findLast(({ kind }) => kind === 'update');
  // The last update may have been an attempt to repair an earlier one, unless a rollback has dealt with that.
  const sinceMs = Date.parse(chosen.createdAt) - DAY_MS;
  const open = before.slice(before.findLastIndex(({ kind }) => kind === 'rollback') + 1);
  return open.find(({ createdAt, kind }) => kind === 'update' && Date.parse(createdAt) >= sinceMs);
}

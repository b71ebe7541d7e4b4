/**
 * Says which snapshots of a project are states, and which ones the user has given up. Each function takes the
 * snapshots with the oldest first, and only reads its arguments.
 */
import type { Span } from '../model/state.js';
import type { ProjectSnapshotView } from '../project-requests.js';

export const DAY_MS = 24 * 3_600_000;
/** An update on Friday night is noticed on Monday. After a week, a rollback is for another mistake. */
export const RECENT_MS = 7 * DAY_MS;

/** One tag of a backup has room for this many. */
const MAX_SPANS = 5;

/** What the history needs of a snapshot. */
export type Point = Pick<
  ProjectSnapshotView,
  'createdAt' | 'kind' | 'name' | 'rollback' | 'update' | 'version'
>;
type Step = Pick<Point, 'kind' | 'name' | 'rollback'>;

/** A rollback takes back one of these, or both. */
export type Half = 'software' | 'data';

/** True for the snapshot of a rollback that has replaced this half. */
export function takesBack({ kind, rollback }: Step, half: Half): boolean {
  return kind === 'rollback' && (half === 'data' ? rollback?.keepData : rollback?.dataOnly) !== true;
}

/**
 * Returns the snapshots from which the present software or data descends. The user has given up those
 * between a rollback and its target. If that target is deleted or was never recorded, any earlier one may be
 * given up.
 */
export function ancestorsOf<Snapshot extends Step>(snapshots: readonly Snapshot[], half: Half): Snapshot[] {
  let ancestors: Snapshot[] = [];
  /** By the name of a snapshot: the ancestors after a rollback to it. */
  const endingWith = new Map<string | undefined, Snapshot[]>();
  for (const snapshot of snapshots) {
    const withSnapshot = [...ancestors, snapshot];
    ancestors = takesBack(snapshot, half)
      ? (endingWith.get(snapshot.rollback?.snapshot) ?? [])
      : withSnapshot;
    endingWith.set(snapshot.name, withSnapshot);
  }
  return ancestors;
}

/** Returns those since the last rollback of the software, which has dealt with the earlier updates. */
export function sinceRollback<Snapshot extends Step>(snapshots: readonly Snapshot[]): Snapshot[] {
  return snapshots.slice(snapshots.findLastIndex((one) => takesBack(one, 'software')) + 1);
}

/** Returns the last snapshot that a person has caused: by hand, by an update or by a rollback. */
export function lastStep<Snapshot extends Step>(snapshots: readonly Snapshot[]): Snapshot | undefined {
  return snapshots.findLast(({ kind }) => kind !== 'schedule');
}

/**
 * Returns the update that a fault of today may come from. A rollback, a snapshot by hand or a day without
 * either shows that the user has dealt with it.
 */
export function openUpdate<Snapshot extends Step & Pick<Point, 'createdAt'>>(
  snapshots: readonly Snapshot[],
  nowMs: number,
): Snapshot | undefined {
  const last = lastStep(snapshots);
  return last?.kind === 'update' && nowMs - Date.parse(last.createdAt) <= DAY_MS ? last : undefined;
}

/** True if the new containers of an update may have written to its data, or if it has none. */
export function isLate({ update }: Pick<Point, 'update'>): boolean {
  return update?.isLate === true;
}

/**
 * True for a scheduled snapshot between `run migrate` and `up`: it has the former containers, and data that
 * the job may have migrated. If those run on for a week, they can evidently use that data.
 */
export function isMidUpdate(snapshots: readonly Point[], snapshot: Point): boolean {
  if (snapshot.kind !== 'schedule') return false;
  const last = lastStep(snapshots.slice(0, snapshots.indexOf(snapshot)));
  if (last?.kind !== 'update' || last.version !== snapshot.version) return false;
  return Date.parse(snapshot.createdAt) - Date.parse(last.createdAt) <= RECENT_MS;
}

/** Returns those whose software has run on their data, and of which the user has given up neither. */
export function statesOf<Snapshot extends Point>(snapshots: readonly Snapshot[]): Snapshot[] {
  const withData = new Set(ancestorsOf(snapshots, 'data'));
  return ancestorsOf(snapshots, 'software').filter(
    (one) => withData.has(one) && !isLate(one) && !isMidUpdate(snapshots, one),
  );
}

/**
 * Returns the times that are given up after a return to the state of `time`. An earlier span that reaches
 * that time ends, because the user has undone its rollback, or has gone further back.
 */
export function afterReturnTo(time: string, spans: readonly Span[], now: Date): Span[] {
  const earlier = spans.filter(({ to }) => Date.parse(to) < Date.parse(time));
  return [...earlier, { from: new Date(time).toISOString(), to: now.toISOString() }].slice(-MAX_SPANS);
}

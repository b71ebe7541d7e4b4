/** Finds the snapshot that the arguments of a rollback mean. */
import { exitCodes, Failure } from '../../../cli/command.js';
import { notFound } from '../../../cli/inspect.js';
import { findPoint } from '../../../cli/point-in-time.js';
import { isLate } from '../snapshots/history.js';
import type { ProjectSnapshotView, ProjectView } from '../project-requests.js';
import type { RollbackChoice } from '../rollback/command.js';
import { defaultSnapshot, earlierChoice, lastPoint } from '../rollback/target.js';
import type { OpenProject } from './open-project.js';
import { damagedNote } from './snapshots.js';

type Halves = Pick<RollbackChoice, 'dataOnly' | 'keepData'>;

export interface Chosen {
  readonly snapshot: ProjectSnapshotView;
  /** A newer one that the user may have expected, and that is no state or was given up. */
  readonly skipped?: ProjectSnapshotView | undefined;
  /** An older one that the user may mean instead. */
  readonly earlier?: ProjectSnapshotView | undefined;
}

export async function chooseSnapshot(
  open: OpenProject,
  at: string | undefined,
  halves: Halves,
): Promise<Chosen> {
  const { view } = open;
  const { name: project, snapshots, damaged } = view;
  const named = snapshots.find(({ name }) => name === at);
  if (named) return { snapshot: named };
  // The time of a damaged one is unknown, so only a name is safe.
  if (damaged.length > 0)
    throw new Failure(exitCodes.failed, `${damagedNote(project, damaged)}, or name another snapshot`);
  if (at === undefined && view.isSavingUpdate)
    throw new Failure(
      exitCodes.failed,
      `the snapshot of the last update of project ${project} is still being saved: repeat the command in a minute, or name an older one with --at`,
    );
  if (snapshots.length === 0) throw noSnapshotError(project);
  if (at !== undefined) return { snapshot: chooseByTime(view, at, halves) };
  return halves.dataOnly ? chooseData(open) : chooseDefault(view, halves);
}

function chooseByTime(
  { name, snapshots }: ProjectView,
  at: string,
  { dataOnly, keepData }: Halves,
): ProjectSnapshotView {
  const fits = (one: ProjectSnapshotView) => (dataOnly ? one.update?.failure === undefined : !isLate(one));
  const found = findPoint(keepData ? snapshots : snapshots.filter(fits), at, `snapshot of project ${name}`);
  if (found) return found;
  throw notFound(
    'snapshot',
    at,
    snapshots.map((one) => one.name),
  );
}

function chooseDefault(view: ProjectView, { keepData }: Halves): Chosen {
  const { name: project, snapshots } = view;
  const nowMs = Date.now();
  const last = lastPoint(view, nowMs, keepData);
  if (last === undefined) throw noSnapshotError(project);
  const snapshot = defaultSnapshot(view, nowMs, keepData);
  if (snapshot === undefined && (keepData || !isLate(last))) throw undecidedError(project, 'to go back to');
  if (snapshot === undefined)
    throw new Failure(
      exitCodes.failed,
      `project ${project} has no snapshot with the data from before its last update: --keep-data starts the former software on the present data, and --at names any other snapshot`,
    );
  return {
    snapshot,
    skipped: snapshot === last ? undefined : last,
    earlier: earlierChoice(snapshots, snapshot),
  };
}

async function chooseData({ admin, view: { name, snapshots } }: OpenProject): Promise<Chosen> {
  const newest = await admin.get('/v1/projects/:name/newest-data', { name });
  const snapshot = snapshots.find((one) => one.name === newest.snapshot);
  if (snapshot === undefined) throw undecidedError(name, 'with data');
  const later = snapshots.slice(snapshots.indexOf(snapshot) + 1);
  return { snapshot, skipped: later.findLast(({ kind }) => kind !== 'rollback') };
}

function undecidedError(project: string, wanted: string): Failure {
  const text = `project ${project} has no snapshot ${wanted}, except any that a rollback may have undone: name one of "docker openebs snapshot ls -p ${project}" with --at`;
  return new Failure(exitCodes.failed, text);
}

function noSnapshotError(project: string): Failure {
  const text = `project ${project} has no snapshot to go back to: take one with "docker openebs snapshot create -p ${project}"`;
  return new Failure(exitCodes.failed, text);
}

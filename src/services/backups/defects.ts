/**
 * Says which backups are not what a user would want back, although they have all their files. It needs only
 * the tags, so a new host knows as much as the old one. Restores, retention and lists all ask here. Pure.
 */
import { RECENT_MS, type Span } from '../projects/front.js';
import { type Backup, emptiedAmong, rolledBackIn } from './format.js';
import type { Defect } from './runs.js';

/** A backup without an entry is sound. */
export type Defects = ReadonlyMap<Backup, Defect>;

/** An application can run on with these for months, while its data grows. */
const TOLERABLE: readonly (Defect | undefined)[] = [undefined, 'broken', 'failed in part'];

/** Returns a text that is equal for the backups of one run. */
export function runOf({ run, project, name }: Backup): string {
  return `${run} ${project ?? name}`;
}

export function runsOf(backups: readonly Backup[]): Backup[][] {
  return [...Map.groupBy(backups, runOf).values()];
}

/** @param all the backups of a repository, the oldest first */
export function defectsOf(all: readonly Backup[]): Defects {
  const runs = runsOf(all);
  const spans = rolledBackSpans(runs);
  const defects = new Map<Backup, Defect>();
  for (const run of runs) {
    const defect = defectOfRun(run, spans);
    if (defect) for (const backup of run) defects.set(backup, defect);
  }
  // The other parts of that run are as good as ever, and newer than those of any other one.
  for (const backup of emptiedAmong(all))
    if (defects.get(backup) !== 'rolled back') defects.set(backup, 'emptied');
  return defects;
}

/**
 * Returns the backups of one volume, directory or project among which a restore takes the newest. It gives up
 * at most a week of data for a sound one: after that, the user evidently lives with the fault.
 * @param backups the oldest first
 */
export function preferredOf(backups: readonly Backup[], defects: Defects): readonly Backup[] {
  const timeOfLast = (some: readonly Backup[]) => Date.parse(some.at(-1)?.time ?? '');
  const tolerable = backups.filter((one) => TOLERABLE.includes(defects.get(one)));
  const sound = tolerable.filter((one) => !defects.has(one));
  if (timeOfLast(tolerable) - timeOfLast(sound) <= RECENT_MS) return sound;
  return tolerable.length > 0 ? tolerable : backups;
}

export function isRolledBack(time: string, spans: readonly Span[] = []): boolean {
  const timeMs = Date.parse(time);
  return spans.some(({ from, to }) => Date.parse(from) < timeMs && timeMs <= Date.parse(to));
}

function defectOfRun(run: readonly Backup[], spans: ReadonlyMap<string, readonly Span[]>): Defect | null {
  const begunAt = run[0]?.time ?? '';
  if (run.some((one) => isRolledBack(begunAt, spans.get(originOf(one))))) return 'rolled back';
  if (run.some(({ health }) => health === 'broken')) return 'broken';
  // The files of a project come last.
  const isOfProject = run.some(({ health, type }) => health !== undefined || type === 'directory');
  const isCutShort = isOfProject && !run.some(({ type }) => type === 'project');
  return isCutShort || run.some(({ isOfFailedRun }) => isOfFailedRun) ? 'failed in part' : null;
}

/** The newest run of a project decides, because a user can undo a rollback. */
function rolledBackSpans(runs: readonly (readonly Backup[])[]): Map<string, Span[]> {
  const spans = new Map<string, Span[]>();
  for (const run of runs) {
    const files = run.find(({ health, type }) => type === 'project' && health !== undefined);
    if (files) for (const backup of run) spans.set(originOf(backup), rolledBackIn(files));
  }
  return spans;
}

/** Two hosts can have different projects with one name. */
function originOf({ lineage, project = '' }: Backup): string {
  return `${project} ${lineage}`;
}

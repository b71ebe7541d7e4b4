/** Decides which backups of a repository a restore uses. Pure. */
import { asShown, describeId, timeOf } from '../runs.js';
import { AppError } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import { count, few, nearest, quote, splitLines } from '../../../lib/text.js';
import { type Defects, defectsOf, preferredOf, runOf } from '../defects.js';
import { describeDefects } from './passed-over.js';
import { type Backup, byTime, hasFiles } from '../format.js';
import { objectOf } from '../subject.js';
import type { RestoreRequest } from './restore-requests.js';

/** What the user wants back. */
export type Selection = Pick<RestoreRequest, 'volume' | 'project' | 'atMs' | 'ids'>;

/** The backups to restore. */
export interface ChosenBackups {
  readonly volumes: readonly Backup[];
  readonly projects: readonly Backup[];
  /** Also those that their project no longer has. Its description says which it needs. */
  readonly directories: readonly Backup[];
  readonly notes: readonly string[];
  /** Those of `notes` that name the newer backups that it passes over, or a defect of the chosen one. */
  readonly notesOnDefects?: readonly string[] | undefined;
  /** Why a volume is left out. One volume must not hold up all others. */
  readonly problems: readonly string[];
}

/** What a repository has, and what the cluster has now. */
export interface BackupInventory {
  /** Name of the repository. */
  readonly repository: string;
  /** Also the incomplete ones. The oldest is first. */
  readonly backups: readonly Backup[];
  readonly nowMs: number;
  /** Returns the volume that has this name now. */
  readonly presentOf: (volume: string) => BackupOrigin | undefined;
  /** The selected project, if this host has it. It is the origin of its directories. */
  readonly presentProject?: BackupOrigin | undefined;
}

/** Tells volumes with one name apart. */
export type BackupOrigin = Pick<Backup, 'lineage' | 'source'>;

const CLOCK_TOLERANCE_MS = 10 * 60_000;
const MAX_SHOWN_RIVALS = 10;
const SEE_ALL = 'choose one with --at ID, from "docker openebs backup ls --all"';

/**
 * Chooses the newest sound backup of each selected volume, and the files of its project that belong to it.
 * An ID chooses its backup, whatever other backups say. Of two IDs for one volume, the last counts.
 * @throws `not_found` with what the repository has; `conflict` if different volumes have had one name;
 * `invalid_argument`
 */
export function chooseBackups(inventory: BackupInventory, selection: Selection): ChosenBackups {
  const named = namedBackups(inventory, selection);
  const isNamed = (backup: Backup) => named.has(backup);
  const complete = inventory.backups.filter(({ incomplete }) => incomplete === undefined);
  const selected = new Set(backupsOf(complete, selection));
  const wanted = inventory.backups.filter((one) => selected.has(one) || isNamed(one));
  if (wanted.length === 0) throw nothingError(inventory, selection);
  const eligible = upTo(wanted, selection.atMs, isNamed);
  const defects = defectsFor(complete, selection);
  const volumes: Backup[] = [];
  const directories: Backup[] = [];
  const notes: string[] = [];
  const problems: string[] = [];
  for (const [name, all] of byName(eligible, 'volume', 'directory')) {
    // `project protect` and `unprotect` change the kind of a volume, and leave its name.
    const { type } = all.findLast(isNamed) ?? all.at(-1) ?? {};
    const backups = all.filter((one) => one.type === type);
    const present = type === 'directory' ? inventory.presentProject : inventory.presentOf(name);
    const newest = newestUnlessAmbiguous(backups, present);
    const chosen = backups.findLast(isNamed) ?? (newest && bestOf(newest, backups, defects));
    if (chosen === undefined) problems.push(describeAmbiguity(name, backups));
    else (type === 'volume' ? volumes : directories).push(chosen);
    if (chosen && !isNamed(chosen) && backups.some((one) => originOf(one) !== originOf(chosen)))
      notes.push(
        `another volume called ${name} has backups, too: "docker openebs backup ls ${name}" lists all`,
      );
  }
  if (problems.length > 0 && !wantsAll(selection))
    throw new AppError('conflict', problems.flatMap(splitLines));
  const tooNew = describeTooNew(inventory, selection, wanted, eligible);
  const hasNamedId = ({ id }: Backup) => selection.ids.some((one) => id.startsWith(one));
  const projects = [...byName(eligible, 'project').values()].flatMap(
    (all) =>
      all.filter(isNamed).findLast(hasNamedId) ??
      filesFor([...volumes, ...directories], all.filter(isNamed), all, defects) ??
      [],
  );
  const incomplete = describeIncomplete(
    inventory,
    selection,
    [...volumes, ...directories, ...projects],
    isNamed,
  );
  const notesOnDefects = describeDefects(
    [...volumes, ...directories, ...projects].filter((one) => !isNamed(one)),
    eligible,
    defects,
  );
  const hasOnlyIds = selection.ids.length > 0 && selection.atMs === undefined && !wantsAll(selection);
  return {
    volumes,
    directories,
    projects,
    notes: [
      ...notes,
      ...notesOnDefects,
      ...tooNew.notes,
      ...incomplete.notes,
      ...(hasOnlyIds ? describeUnnamed([...volumes, ...directories].filter((one) => !isNamed(one))) : []),
      ...describeNameConflicts(directories),
      ...describeMixedRuns(volumes),
      ...describeFailedRuns(
        volumes.filter((one) => isNamed(one) || !defects.has(one)),
        eligible,
      ),
      ...describeFuture(volumes, inventory),
    ],
    notesOnDefects,
    problems: [...problems, ...tooNew.problems, ...incomplete.problems],
  };
}

/**
 * Returns the backup of each selected volume, directory and project that a restore would take if both
 * repositories were one, where that is in `others`. The parts of a run share its defect, so they stay
 * together.
 */
export function newerBackups(
  own: readonly Backup[],
  others: readonly Backup[],
  selection: Selection,
): Backup[] {
  const defects = new Map([...defectsFor(own, selection), ...defectsFor(others, selection)]);
  // Of two with one time, that in `own` comes last.
  const all = [...backupsOf(others, selection), ...backupsOf(own, selection)]
    .filter(({ time }) => Date.parse(time) <= (selection.atMs ?? Infinity))
    .toSorted((one, other) => Date.parse(one.time) - Date.parse(other.time));
  const isOwn = new Set(own);
  return [...Map.groupBy(all, objectOf).values()]
    .flatMap((rivals) => preferredOf(rivals, defects).at(-1) ?? [])
    .filter((one) => !isOwn.has(one));
}

/** True for `--all`. */
export function wantsAll({ volume, project }: Selection): boolean {
  return volume === undefined && project === undefined;
}

function backupsOf(all: readonly Backup[], { volume, project }: Selection): readonly Backup[] {
  if (volume !== undefined) return all.filter(({ type, name }) => type !== 'project' && name === volume);
  if (project === undefined) return all;
  // A volume belongs to the project that has used it last.
  const tagged = all.filter((backup) => backup.type !== 'project' && backup.project !== undefined);
  const owners = new Map(tagged.map((backup) => [backup.name, backup.project]));
  // Two projects can write to one local volume, and each has backups of it.
  const ownerOf = (one: Backup) => (one.type === 'directory' ? one.project : owners.get(one.name));
  return all.filter((one) => (one.type === 'project' ? one.name : ownerOf(one)) === project);
}

/**
 * Leaves out the backups of another host's project with the same name, if both have made backups side by
 * side. A project that has ended before this one began may be the lost original, so the user must choose.
 * @param lineage of the project on this host
 */
export function withoutForeignProjects(
  all: readonly Backup[],
  project: string | undefined,
  lineage: string | undefined,
): readonly Backup[] {
  const directories = all.filter((one) => one.type === 'directory' && one.project === project);
  const first = directories.findIndex((one) => one.lineage === lineage);
  if (first < 0) return all;
  const foreign = new Set(directories.slice(first).map((one) => one.lineage));
  const foreignRuns = new Set(
    directories.filter((one) => one.lineage !== lineage && foreign.has(one.lineage)).map(runOf),
  );
  return all.filter((one) => !foreignRuns.has(runOf(one)));
}

/** A restore brings back one project with each name. */
function describeNameConflicts(directories: readonly Backup[]): string[] {
  return [...Map.groupBy(directories, ({ project = '' }) => project)]
    .filter(([, backups]) => new Set(backups.map(({ lineage }) => lineage)).size > 1)
    .map(
      ([project]) =>
        `different projects have had the name ${project}, and only the one with the last backup is restored: ` +
        `choose another one with --at, from "docker openebs backup ls --project ${project}"`,
    );
}

/** @throws `invalid_argument` unless exactly one backup has an ID that begins so */
export function findById(backups: readonly Backup[], id: string): Backup {
  const all = backups.filter((backup) => backup.id.startsWith(id));
  const [found, ...others] = all;
  if (found !== undefined && others.length === 0) return found;
  const text =
    found === undefined
      ? 'is no backup of what you restore: use an ID from "docker openebs backup ls --all"'
      : `is the beginning of several IDs: use one of ${few(all.map((one) => one.id))}`;
  throw new AppError('invalid_argument', `${quote(id, 64)} ${text}`);
}

/**
 * Returns the backups with these IDs, and for the other volumes and projects those of the same runs. It
 * ignores marks, and the project that has used a volume last: a snapshot that was added later says both.
 */
function namedBackups(inventory: BackupInventory, selection: Selection): Set<Backup> {
  const { backups } = inventory;
  const { ids, project, volume } = selection;
  const ofSelection = new Set(backupsOf(backups, selection));
  const possible = backups.filter(
    (one) => ofSelection.has(one) || (volume === undefined && one.project === project),
  );
  if (possible.length === 0) throw nothingError(inventory, selection);
  const byId = new Map(ids.map((id) => findById(possible, id)).map((one) => [targetOf(one), one]));
  const runs = new Set([...byId.values()].map(runOf));
  const ofRuns = possible.filter(
    (one) => runs.has(runOf(one)) && !byId.has(targetOf(one)) && one.incomplete !== 'lacks files',
  );
  for (const rivals of Map.groupBy(ofRuns, (one) => `${runOf(one)} ${targetOf(one)}`).values())
    if (rivals.length > 1) throw rivalsError(rivals);
  return new Set([...byId.values(), ...ofRuns]);
}

/** A volume and a directory with one name are the same data, before and after `project protect`. */
function targetOf({ name, type }: Backup): string {
  return type === 'project' ? `project ${name}` : name;
}

/** A run makes one backup of each volume. */
function rivalsError(rivals: readonly Backup[]): AppError {
  const lines = rivals
    .slice(0, MAX_SHOWN_RIVALS)
    .map((one) => `  --at ${one.id}   ${objectOf(one)}, ${timeOf(one.time)}`);
  const cause = `${String(rivals.length)} backups of one run have the same name, so some are forged`;
  const remedy = "Use the ID of the project's files, or add the real one:";
  return new AppError('conflict', [`${cause}. ${remedy}`, ...lines]);
}

/**
 * Reports the incomplete backups that the user has named, and the marked ones that a restore skips although
 * they are the newest.
 */
function describeIncomplete(
  { backups }: BackupInventory,
  selection: Selection,
  chosen: readonly Backup[],
  isNamed: (backup: Backup) => boolean,
): Pick<ChosenBackups, 'notes' | 'problems'> {
  const notes = chosen.flatMap(({ id, incomplete, name }) => {
    const what = incomplete === 'marked' ? 'is marked as incomplete' : 'lacks files';
    return incomplete ? `backup ${id.slice(0, 8)} of ${name} ${what}: check the restored data` : [];
  });
  const problems: string[] = [];
  const marked = backupsOf(backups, selection).filter(
    ({ incomplete, time }) => incomplete === 'marked' && Date.parse(time) <= (selection.atMs ?? Infinity),
  );
  for (const [target, newest] of new Map(marked.map((one) => [targetOf(one), one]))) {
    const taken = chosen.find((one) => targetOf(one) === target);
    const subject = objectOf(newest);
    if (taken === undefined)
      problems.push(`${subject} is not restored, because its backups are marked as incomplete: ${SEE_ALL}`);
    else if (!isNamed(taken) && byTime(taken, newest) < 0)
      notes.push(`a newer backup of ${subject} is marked as incomplete: ${SEE_ALL}`);
  }
  return { notes, problems };
}

function isSameRun(one: Backup, other: Backup): boolean {
  return runOf(one) === runOf(other);
}

/**
 * Returns the backups up to `atMs`. The backups of one run share one snapshot, so it includes all of them or
 * none.
 */
function upTo(backups: readonly Backup[], atMs = Infinity, isNamed: (backup: Backup) => boolean): Backup[] {
  const begun = new Set(backups.filter(({ time }) => Date.parse(time) <= atMs).map(runOf));
  const found = backups.filter((backup) => begun.has(runOf(backup)) || isNamed(backup));
  if (found.length > 0) return found;
  const text = `there is no backup from before ${timeOf(atMs)}: the oldest one is from ${timeOf(backups[0]?.time ?? 0)}`;
  throw new AppError('not_found', text);
}

function byName(backups: readonly Backup[], ...types: Backup['type'][]): Map<string, Backup[]> {
  const found = backups.filter(({ type }) => types.includes(type));
  return Map.groupBy(
    found.toSorted((one, other) => one.name.localeCompare(other.name, 'en')),
    ({ name }) => name,
  );
}

/**
 * Returns the newest backup, or undefined if the user must choose because several volumes had this name:
 * - The newest backup is not of the first lineage. It may be of an empty volume that `compose up` created
 *   after a data loss.
 * - The present volume belongs to another lineage that has backups. The newest backup may then be from
 *   another cluster.
 * - The newest backup may be of a test copy, or of an original whose lost host has returned.
 */
function newestUnlessAmbiguous(
  backups: readonly Backup[],
  present: BackupOrigin | undefined,
): Backup | undefined {
  const newest = newestOf(backups);
  if (newest === undefined || newest.lineage !== backups[0]?.lineage) return undefined;
  const series = backups.filter(({ lineage }) => lineage === newest.lineage);
  const isOfOtherSeries =
    present?.lineage !== newest.lineage && backups.some(({ lineage }) => lineage === present?.lineage);
  return isOfOtherSeries || hasRival(newest, series, present) ? undefined : newest;
}

/** A single volume has all of its files, whatever else has failed in its run. */
function defectsFor(backups: readonly Backup[], { volume }: Selection): Defects {
  const defects = defectsOf(backups);
  return volume === undefined
    ? defects
    : new Map([...defects].filter(([, defect]) => defect !== 'failed in part'));
}

function bestOf(newest: Backup, backups: readonly Backup[], defects: Defects): Backup | undefined {
  if (!defects.has(newest)) return newest;
  return newestOf(
    preferredOf(
      backups.filter(({ lineage }) => lineage === newest.lineage),
      defects,
    ),
  );
}

/**
 * True if another volume of the series still exists, or has made backups since this one began. Backups do not
 * tell which of the two is in use: a restored volume may be a test copy, and its original may be outdated.
 */
function hasRival(newest: Backup, series: readonly Backup[], present: BackupOrigin | undefined): boolean {
  const [own, presentOrigin] = [originOf(newest), present && originOf(present)];
  if (own === presentOrigin) return false;
  const origins = series.map(originOf);
  const first = origins.indexOf(own);
  return origins.some((one, index) => one !== own && (index > first || one === presentOrigin));
}

function originOf({ lineage, source = lineage }: BackupOrigin): string {
  return `${lineage} ${source}`;
}

/** Scheduled backups are numbered, so one from a host with a wrong clock does not hide the later ones. */
function newestOf(backups: readonly Backup[]): Backup | undefined {
  const last = backups.at(-1);
  if (last?.sequence === undefined) return last;
  const series = backups.filter(({ lineage, source }) => lineage === last.lineage && source === last.source);
  return series.toSorted((one, other) => (one.sequence ?? 0) - (other.sequence ?? 0)).at(-1);
}

/**
 * Reports the volumes that have no backup before `--at`. If such a volume exists, its project would mix old
 * and current data.
 */
function describeTooNew(
  inventory: BackupInventory,
  selection: Selection,
  wanted: readonly Backup[],
  eligible: readonly Backup[],
): Pick<ChosenBackups, 'notes' | 'problems'> {
  const notes: string[] = [];
  const problems: string[] = [];
  for (const name of byName(wanted, 'volume').keys()) {
    if (eligible.some((one) => one.type === 'volume' && one.name === name)) continue;
    const text = `volume ${name} has no backup from before ${timeOf(selection.atMs ?? 0)}`;
    if (wantsAll(selection) || inventory.presentOf(name) === undefined)
      notes.push(`${text}, and is not restored`);
    else
      problems.push(
        `${text}, and keeps its present data: check that it fits the other volumes before you start the project`,
      );
  }
  return { notes, problems };
}

function describeUnnamed(backups: readonly Backup[]): string[] {
  return backups.map(
    ({ name }) => `no ID names a backup of ${name}, so it gets its newest one: to choose, add another --at`,
  );
}

function describeFuture(volumes: readonly Backup[], { nowMs }: BackupInventory): string[] {
  return volumes
    .filter(({ time }) => Date.parse(time) > nowMs + CLOCK_TOLERANCE_MS)
    .map(
      ({ name, time }) =>
        `the backup of ${name} is dated ${timeOf(time)}: a clock is wrong, so it may not be the newest one`,
    );
}

function describeAmbiguity(name: string, backups: readonly Backup[]): string {
  const series = [...Map.groupBy(backups, originOf).values()];
  const lines = series
    .flatMap((one) => newestOf(one) ?? [])
    .map(asShown)
    .map(
      ({ id, time, sizeBytes, fileCount }) =>
        `  --at ${id.slice(0, 8)}   ${timeOf(time)}, ${formatSize(sizeBytes)} in ${count(fileCount, 'file')}`,
    );
  return [
    `${String(series.length)} different volumes have had the name ${name}, and the newest one may be empty, outdated or a test copy. ` +
      'Repeat the command with an earlier --at, or with the last backup of the one that you mean:',
    ...lines,
  ].join('\n');
}

/**
 * Prefers the files that were saved with the data: newer ones may name a version of the application that does
 * not fit it.
 */
function filesFor(
  volumes: readonly Backup[],
  named: readonly Backup[],
  backups: readonly Backup[],
  defects: Defects,
): Backup | undefined {
  const usable = backups.some(hasFiles) ? backups.filter(hasFiles) : backups;
  const withData = usable.filter((files) => volumes.some((one) => isSameRun(one, files)));
  return (
    usable.findLast((files) => named.includes(files)) ??
    preferredOf(withData.length > 0 ? withData : usable, defects).at(-1)
  );
}

/**
 * A backup of a failed run has all files of its volume. But a database dump among them may be old or
 * truncated.
 */
function describeFailedRuns(volumes: readonly Backup[], eligible: readonly Backup[]): string[] {
  return volumes
    .filter(({ isOfFailedRun }) => isOfFailedRun)
    .map(({ lineage, name }) => {
      const good = eligible.findLast(
        (one) => one.type === 'volume' && one.name === name && one.lineage === lineage && !one.isOfFailedRun,
      );
      const other = good
        ? `. The last run that succeeded has --at ${good.id.slice(0, 8)}, of ${timeOf(good.time)}`
        : '';
      return `the backup of ${name} is from a run that failed, so a dump in it may be missing or old${other}`;
    });
}

function describeMixedRuns(volumes: readonly Backup[]): string[] {
  return [...Map.groupBy(volumes, ({ project }) => project)]
    .filter(([project, backups]) => project !== undefined && new Set(backups.map(runOf)).size > 1)
    .map(([project = '', backups]) => {
      const times = few(backups.map(({ name, time }) => `${name} of ${timeOf(time)}`));
      return `the volumes of project ${project} were not backed up together, so their data may not match: ${times}`;
    });
}

/** Compose puts the name of the project before that of a volume, which users often leave out. */
function nothingError({ repository, backups }: BackupInventory, selection: Selection): AppError {
  if (backupsOf(backups, selection).length > 0)
    return new AppError(
      'not_found',
      `repository ${repository} has only incomplete or marked backups for this restore: ${SEE_ALL}`,
    );
  const { volume, project } = selection;
  const name = volume ?? project;
  if (name === undefined) return new AppError('not_found', `repository ${repository} has no backups`);
  const ofId = describeId(backups, name);
  if (ofId !== null) return new AppError('not_found', ofId);
  const type = volume === undefined ? 'project' : 'volume';
  const names = [...byName(backups, type).keys()];
  const near = names.find((one) => one.endsWith(`_${name}`)) ?? nearest(name, names);
  const hint = near === undefined ? '"docker openebs backup ls" lists all' : `did you mean ${near}?`;
  return new AppError(
    'not_found',
    `repository ${repository} has no backup of ${type} ${quote(name)}: ${hint}`,
  );
}

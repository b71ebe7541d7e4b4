/** Plans a restore: which repository, which backups, and what happens to each volume. */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { quote } from '../../../lib/text.js';
import { hasName } from '../../../cluster/scheduler/built-in.js';
import { lineageOf } from '../backup-plan.js';
import { INSTANT_POOL } from '../../../volumes/pools/instant-pool.js';
import { queryHostPools } from '../../../volumes/space/pool-query.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { findCandidates } from './candidates.js';
import { chooseBackups, type ChosenBackups, wantsAll, withoutForeignProjects } from './choice.js';
import type { PlannedRestore, RestorePlan, RestoreRequest } from './restore-requests.js';
import { knownDefault } from '../records.js';
import { objectOf } from '../subject.js';
import { summaryOf } from '../volume-fields.js';
import type { BackupDeps } from '../deps.js';
import { withoutDeleted, type Witness } from './deleted.js';
import { searchOtherRepositories } from './other-repositories.js';
import { planVolume } from './volume-plan.js';

/**
 * Chooses the backups, and finds most reasons for a failure. Changes nothing.
 * @throws `not_found`; `invalid_argument`; `conflict` and `in_use` with the remedy; RepositoryError
 */
export async function planRestore(ctx: Ctx, deps: BackupDeps, request: RestoreRequest): Promise<RestorePlan> {
  await rejectUnknownHostOrPool(ctx, deps, request);
  const repository = await repositoryFor(ctx, deps, request);
  const { otherRepositories, witnesses, ...current } = await chooseCurrentBackups(
    ctx,
    deps,
    request,
    repository,
  );
  // No snapshot that is added later may change what an ID restores.
  const skipsDeleted = wantsAll(request) && request.ids.length === 0;
  const chosen = skipsDeleted
    ? await withoutDeleted(ctx, deps.restic, { repository, witnesses }, current)
    : current;
  const planning = { request, repository, operations: await deps.operations.running(ctx) };
  const restores: PlannedRestore[] = [];
  const present: string[] = [];
  const problems = [...chosen.problems];
  for (const backup of [...chosen.volumes, ...directoriesToExtract(request, chosen)]) {
    try {
      const planned = await planVolume(ctx, deps, planning, backup);
      if (planned === null) present.push(backup.name);
      else restores.push(planned);
    } catch (reason) {
      if (!wantsAll(request) || !hasCode(reason, 'conflict', 'invalid_argument')) throw reason;
      problems.push(reason.message);
    }
  }
  const { directories, projects } = chosen;
  const notes = [
    ...chosen.notes,
    ...present.map((name) => `volume ${name} exists already, and stays as it is`),
  ];
  return {
    repository: repository.name,
    restores,
    present,
    projects,
    directories,
    otherRepositories,
    notes,
    problems,
  };
}

export interface CurrentBackups extends ChosenBackups {
  readonly otherRepositories: readonly string[];
  /** The backups up to the time of the request, in all repositories. */
  readonly witnesses: readonly Witness[];
}

/** Leaves out what has a newer backup in another repository, unless the user has named it. */
export async function chooseCurrentBackups(
  ctx: Ctx,
  deps: BackupDeps,
  request: RestoreRequest,
  repository: Repository,
): Promise<CurrentBackups> {
  const { projects, records, restic } = deps;
  const { project } = request;
  const { backups: candidates, ids } = await findCandidates(ctx, restic, repository, request);
  const state = project === undefined || ids.length > 0 ? null : await projects.findState(project);
  const backups = withoutForeignProjects(candidates, project, state?.lineage);

  const complete = backups.filter(({ incomplete }) => incomplete === undefined);
  const elsewhere = await searchOtherRepositories(ctx, deps, request, repository, complete);
  if (elsewhere.problems.length > 0 && (!wantsAll(request) || backups.length === 0))
    throw new AppError('conflict', elsewhere.problems);
  const isCurrent = (backup: Backup) =>
    !elsewhere.newer.includes(objectOf(backup)) || ids.some((id) => backup.id.startsWith(id));

  const presentOf = (name: string) => {
    const volume = records.readableVolume(name);
    return volume === null ? undefined : { lineage: lineageOf(volume), source: volume.id };
  };
  const presentProject = state === null ? undefined : { lineage: state.lineage, source: state.id };
  const inventory = { repository: repository.name, backups, nowMs: Date.now(), presentOf, presentProject };
  const chosen = chooseBackups(inventory, { ...request, ids });
  return {
    volumes: chosen.volumes.filter(isCurrent),
    projects: chosen.projects.filter(isCurrent),
    directories: chosen.directories,
    notes: [...chosen.notes, ...elsewhere.notes],
    notesOnDefects: chosen.notesOnDefects,
    otherRepositories: elsewhere.repositories,
    witnesses: [...complete.map((backup) => ({ repository, backup })), ...elsewhere.witnesses].filter(
      ({ backup }) => Date.parse(backup.time) <= (request.atMs ?? Infinity),
    ),
    problems: [...chosen.problems, ...elsewhere.problems],
  };
}

/** A user can name the backup of a directory like a volume, but gets it only with `--to`. */
function directoriesToExtract(request: RestoreRequest, { directories: [backup] }: ChosenBackups): Backup[] {
  if (request.volume === undefined || backup === undefined) return [];
  if (request.directory !== undefined) return [backup];
  throw new AppError(
    'invalid_argument',
    `the backup of ${backup.name} has a directory or a local volume: add --to DIRECTORY, or restore the whole project with --project ${backup.project ?? ''}`,
  );
}

/** Unless the user has named one, prefers the repository that has the last backup of an existing volume. */
export function repositoryFor(
  ctx: Ctx,
  deps: BackupDeps,
  { repository, volume }: RestoreRequest,
): Promise<Repository> {
  const { records, repositories } = deps;
  const record = volume === undefined ? null : records.readableVolume(volume);
  const last = record && summaryOf(record).last?.repository;
  const wanted = last ?? knownDefault(records)?.backupRepository;
  return repositories.get(ctx, repository ?? repositories.known().find(({ name }) => name === wanted)?.name);
}

/**
 * Checks early. Creating the volume would fail too, but only after other volumes of the project were
 * replaced.
 */
async function rejectUnknownHostOrPool(
  ctx: Ctx,
  deps: BackupDeps,
  { node, pool }: RestoreRequest,
): Promise<void> {
  const { records } = deps;
  if (node !== undefined && !records.nodeRecords().some((one) => hasName(one, node)))
    throw new AppError('not_found', `there is no host ${quote(node)}: "docker openebs host ls" lists all`);
  // The restore creates the pool `instant`.
  if (pool === undefined || pool === INSTANT_POOL) return;
  const hasPool = await poolCheckOf(ctx, deps, node ?? deps.node);
  if (hasPool(pool)) return;
  const host = node ?? records.nodeName(deps.node);
  throw new AppError(
    'not_found',
    `host ${host} has no pool ${quote(pool)}: "docker openebs pool ls" lists all`,
  );
}

/**
 * Returns a function that tells whether the host has a pool. A pool that is currently unmounted counts too.
 */
export async function poolCheckOf(
  ctx: Ctx,
  deps: BackupDeps,
  host: string,
): Promise<(pool: string) => boolean> {
  const { defaults, pools, records } = deps;
  const found = records.nodeRecords().find((one) => hasName(one, host));
  const present = found && (await queryHostPools(ctx, deps, found));
  const names = [...Object.keys({ ...found?.pools, ...present }), ...(found?.unmountedPools ?? [])];
  return (pool) => pool === defaults.pool || !pools.of(pool).hasHost || names.includes(pool);
}

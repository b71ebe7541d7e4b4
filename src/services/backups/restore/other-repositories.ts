/** Keeps a restore from taking a stale backup while another repository has a newer one. */
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { few } from '../../../lib/text.js';
import { lineageOf } from '../backup-plan.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { newerBackups, backupSubjectOf, wantsAll } from './choice.js';
import type { Witness } from './deleted.js';
import type { RestoreRequest } from './restore-requests.js';
import type { BackupDeps } from '../deps.js';

/** The result of searching the other repositories for newer backups. */
export interface NewerBackups {
  /** The `backupSubjectOf` each backup that is newer in another repository. */
  readonly newer: string[];
  /** With `isOneOfAll`: the names of those that the command reads next. */
  readonly repositories: string[];
  /** With `isOneOfAll`: all that they have. */
  readonly witnesses: Witness[];
  readonly notes: string[];
  readonly problems: string[];
}

/** A repository that was lost with the hosts must not hold up the restore from another. */
const OTHER_REPOSITORY_MS = 60_000;

/** A project with several repositories gets a backup in each, one after the other. */
const ROUND_MS = 3_600_000;

/**
 * Looks for newer backups elsewhere: after a change of `backup-repo`, the former repository has only stale
 * ones.
 */
export async function searchOtherRepositories(
  ctx: Ctx,
  deps: BackupDeps,
  request: RestoreRequest,
  used: Repository,
  backups: readonly Backup[],
): Promise<NewerBackups> {
  const { records, repositories, restic } = deps;
  const found: NewerBackups = { newer: [], repositories: [], witnesses: [], notes: [], problems: [] };
  const isNamed = request.repository !== undefined && !request.isOneOfAll;
  if (isNamed || (request.ids.length > 0 && !wantsAll(request))) return found;
  const isLeftAlone = ({ lineage, name }: Backup) => {
    const volume = records.readableVolume(name);
    return wantsAll(request) && volume !== null && lineageOf(volume) === lineage;
  };
  for (const other of (await repositories.list(ctx)).filter(({ name }) => name !== used.name)) {
    const listed = await restic
      .list(withDeadline(ctx, OTHER_REPOSITORY_MS), other)
      .catch((reason: unknown) => {
        ctx.signal.throwIfAborted();
        found.notes.push(
          `cannot check repository ${other.name} for newer backups: ${AppError.from(reason).message}`,
        );
        return [];
      });
    const newer = newerBackups(backups, withoutSameRound(listed, backups), request);
    found.newer.push(...newer.map(backupSubjectOf));
    // Any host can write the record of a repository, so only root's word makes it a source.
    const isSource = request.isOneOfAll === true && (await deps.allowed.isAllowed(other.url));
    if (isSource) found.witnesses.push(...listed.map((backup) => ({ repository: other, backup })));
    if (isSource && backups.length > 0) {
      if (newer.length > 0) found.repositories.push(other.name);
      continue;
    }
    const needed = newer.filter((one) => one.type !== 'project' && !isLeftAlone(one));
    const text =
      `repository ${other.name} has a newer or the only backup of ${few((needed.length > 0 ? needed : newer).map(backupSubjectOf))}: ` +
      `repeat the command with --repo ${other.name}, or with --repo ${used.name} for what that one has`;
    if (needed.length > 0) found.problems.push(text);
    else if (newer.length > 0) found.notes.push(text);
  }
  return found;
}

/** Leaves out the runs that have followed a complete one in `own` at once, and so have the same state. */
function withoutSameRound(others: readonly Backup[], own: readonly Backup[]): Backup[] {
  const complete = own.filter(({ isOfFailedRun, isOneOfSeveral }) => isOneOfSeveral && !isOfFailedRun);
  const follows = (later: Backup, earlier: Backup) => {
    const delayMs = Date.parse(later.time) - Date.parse(earlier.time);
    const isSame = later.name === earlier.name && later.rolledBack === earlier.rolledBack;
    return isSame && delayMs >= 0 && delayMs < ROUND_MS;
  };
  const same = others.filter(
    (one) => one.isOneOfSeveral && complete.some((earlier) => follows(one, earlier)),
  );
  const runs = new Set(same.map(({ run }) => run));
  return others.filter(({ run }) => !runs.has(run));
}

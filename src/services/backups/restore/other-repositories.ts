/** Keeps a restore from taking a stale backup while another repository has a newer one. */
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { few } from '../../../lib/text.js';
import { lineageOf } from '../backup-plan.js';
import { runsOf } from '../defects.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { objectOf } from '../subject.js';
import { newerBackups, wantsAll } from './choice.js';
import type { Witness } from './deleted.js';
import type { RestoreRequest } from './restore-requests.js';
import type { BackupDeps } from '../deps.js';

/** The result of searching the other repositories for newer backups. */
export interface NewerBackups {
  /** The `objectOf` each backup that is newer in another repository. */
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

/** A project with several repositories gets a backup in each at about the same time. */
const ROUND_MS = 10 * 60_000;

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
    const ofSameRound = findSameRound(listed, backups);
    const better = newerBackups(backups, listed, request);
    const isCopy = (one: Backup) =>
      ofSameRound.has(one) && backups.some((own) => objectOf(own) === objectOf(one));
    const [copies, newer] = [better.filter(isCopy), better.filter((one) => !isCopy(one))];
    if (copies.length > 0)
      found.notes.push(
        `repository ${other.name} got its backup of ${few([...new Set(copies.map(({ project }) => project ?? ''))])} right after this one. To take that: --repo ${other.name}`,
      );
    found.newer.push(...newer.map(objectOf));
    // Any host can write the record of a repository, so only root's word makes it a source.
    const isSource = request.isOneOfAll === true && (await deps.allowed.isAllowed(other.url));
    if (isSource) found.witnesses.push(...listed.map((backup) => ({ repository: other, backup })));
    if (isSource && backups.length > 0) {
      if (newer.length > 0) found.repositories.push(other.name);
      continue;
    }
    const needed = newer.filter((one) => one.type !== 'project' && !isLeftAlone(one));
    const text =
      `repository ${other.name} has a newer or the only backup of ${few((needed.length > 0 ? needed : newer).map(objectOf))}: ` +
      `repeat the command with --repo ${other.name}, or with --repo ${used.name} for what that one has`;
    if (needed.length > 0) found.problems.push(text);
    else if (newer.length > 0) found.notes.push(text);
  }
  return found;
}

/** Returns the runs that overlap a complete one of their kind in `own`, or have begun right after it. */
function findSameRound(others: readonly Backup[], own: readonly Backup[]): Set<Backup> {
  const complete = runsOf(own).flatMap((run) => {
    const files = run.find(({ isOfFailedRun, isOneOfSeveral }) => isOneOfSeveral && !isOfFailedRun);
    // The files have the time at which their run has begun.
    return files ? { files, endMs: endMsOf(run) } : [];
  });
  const isOfRound = (run: readonly Backup[]) =>
    complete.some(({ endMs, files }) => {
      const begunMs = Date.parse(run[0]?.time ?? '');
      const isSame = ({ kind, project, rolledBack, type }: Backup) =>
        project === files.name &&
        kind === files.kind &&
        (type !== 'project' || rolledBack === files.rolledBack);
      return endMsOf(run) >= Date.parse(files.time) && begunMs < endMs + ROUND_MS && run.every(isSame);
    });
  return new Set(runsOf(others).filter(isOfRound).flat());
}

function endMsOf(run: readonly Backup[]): number {
  return Math.max(...run.map(({ time }) => Date.parse(time)));
}

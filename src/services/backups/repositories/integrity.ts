/** Checks that repositories have all that their backups need, and repairs them. */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { type Backup, hasFiles } from '../format.js';
import { type CheckRequest, hasProblem, type Repository, type Restic } from '../restic/restic.js';
import { sharedPrefixOf } from '../restic/shared-snapshots.js';
import type { Reports } from '../watch/reports.js';
import type { Repositories } from './repositories.js';

export interface IntegrityDeps {
  readonly restic: Restic;
  readonly repositories: Repositories;
  readonly reports: Pick<Reports, 'repositoryChecked'>;
}

/** A backup that lacks data. */
export interface DamagedBackup extends Backup {
  /** True if its volume or project has a later backup that is intact. */
  readonly isReplaced: boolean;
}

/** Which damaged backups a repair removes. `replaced` removes them only if each has a later intact backup. */
export type Removal = 'none' | 'replaced' | 'all';

export interface RepairResult {
  /** The backups that are still damaged. The repository is intact if there are none. */
  readonly damaged: readonly DamagedBackup[];
  readonly removed: readonly Backup[];
}

/**
 * A check that takes longer than this is not repeated with each backup. It reads all backups, so a night
 * would grow with the square of the projects.
 */
const QUICK_CHECK_MS = 5000;
/** A slow check stays valid for this many times its duration. */
const SLOW_CHECK_FACTOR = 10;

/**
 * Repeats a check with a lock after a repository appeared damaged. Without a lock, an intact repository can
 * appear damaged while old backups are removed.
 * @throws `failure`, unless it reports damage and the repository is intact
 */
export async function throwUnlessIntact(
  ctx: Ctx,
  restic: Restic,
  repository: Repository,
  failure: unknown,
  request: Omit<CheckRequest, 'locks'>,
): Promise<void> {
  if (!hasProblem(failure, 'damaged')) throw failure;
  try {
    await restic.check(ctx, repository, { ...request, locks: true });
  } catch (reason) {
    // If the lock cannot be taken, reports the original damage.
    throw hasProblem(reason, 'full', 'failed', 'unreachable') ? failure : reason;
  }
}

/** Runs the checks and repairs of this host, and reports their results. */
export class Integrity {
  readonly #deps: IntegrityDeps;
  /** Repository ID -> when the result of its last slow check expires, by the monotonic clock. */
  readonly #intactUntilMs = new Map<string, number>();

  constructor(deps: IntegrityDeps) {
    this.#deps = deps;
  }

  /**
   * Checks a repository without downloading the data of files.
   * @throws RepositoryError; `damaged` after it has reported that
   */
  async check(ctx: Ctx, repository: Repository): Promise<void> {
    const { reports, restic } = this.#deps;
    const startMs = performance.now();
    if (startMs < (this.#intactUntilMs.get(repository.id) ?? 0)) return;
    const request = { readsData: false, usesCache: true };
    try {
      await restic
        .check(ctx, repository, { ...request, locks: false })
        .catch((reason: unknown) => throwUnlessIntact(ctx, restic, repository, reason, request));
    } catch (reason) {
      if (hasProblem(reason, 'damaged'))
        await reports.repositoryChecked(ctx, repository.name, reason.message);
      throw reason;
    }
    const tookMs = performance.now() - startMs;
    if (tookMs > QUICK_CHECK_MS) this.#intactUntilMs.set(repository.id, startMs + tookMs * SLOW_CHECK_FACTOR);
    await reports.repositoryChecked(ctx, repository.name, null);
  }

  /**
   * Lets the next backups upload again what the repository has lost. That also heals older backups of the
   * same data.
   * @throws `not_found`; RepositoryError
   */
  async repair(ctx: Ctx, name: string, removal: Removal): Promise<RepairResult> {
    const { repositories, restic } = this.#deps;
    const repository = await repositories.get(ctx, name);
    const shortIds = await restic.repair(ctx, repository);
    // A mark may be forged, so the removal of a marked backup needs consent too.
    const all = (await restic.listAll(ctx, repository)).filter((one) => one.incomplete !== 'lacks files');
    const isDamaged = ({ id }: Backup) =>
      shortIds.some((shortId) => (sharedPrefixOf(id) ?? id).startsWith(shortId));
    const damaged = all.filter(isDamaged).map((backup) => {
      const later = all.slice(all.indexOf(backup)).filter((one) => !isDamaged(one) && !one.incomplete);
      return { ...backup, isReplaced: later.some((one) => replaces(one, backup)) };
    });
    // Removal needs this caution because all backups appear damaged while a server's files are briefly
    // unavailable.
    const mayRemove = ({ isReplaced }: DamagedBackup) =>
      removal === 'all' || (removal === 'replaced' && isReplaced);
    if (!damaged.every(mayRemove)) return { damaged, removed: [] };
    // Besides `damaged`, the IDs include only backups that lack files, and marks.
    await restic.forget(ctx, repository, shortIds);
    this.#intactUntilMs.delete(repository.id);
    await this.check(ctx, repository).catch((cause: unknown) => {
      if (!hasProblem(cause, 'damaged')) throw cause;
      const text = `repository ${name} has other damage, for example in the snapshots of another program: run "restic check", which says how to repair it`;
      throw new AppError('conflict', text, { cause });
    });
    return { damaged: [], removed: damaged };
  }
}

/**
 * The name is not enough: a volume of another cluster can have it, or an empty one that Compose created after
 * a data loss.
 */
function replaces(later: Backup, earlier: Backup): boolean {
  if (later.type !== earlier.type || later.name !== earlier.name) return false;
  return later.type === 'volume' ? later.lineage === earlier.lineage : hasFiles(later) || !hasFiles(earlier);
}

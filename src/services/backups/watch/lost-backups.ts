/**
 * Checks each hour that the repositories still have the last backup of each volume and project of this host.
 * Somebody may have emptied one, and the next scheduled backup can be a week away. In a directory, one file
 * shows that, so it looks there each minute.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../../../context.js';
import { periodNumber } from '../../../lib/time-schedule.js';
import type { DueRun, Outcome, Schedule } from '../../../operations/schedules.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import type { BackupDeps } from '../deps.js';
import { resultsOf, withResults } from '../projects/summaries.js';
import type { Catalog } from '../repositories/catalog.js';
import { parseLocation } from '../restic/location.js';
import { hasProblem, type Repository } from '../restic/restic.js';
import { sharedPrefixOf } from '../restic/shared-snapshots.js';
import type { KnownBackup, Summary } from '../summary.js';
import { summaryOf, withSummary } from '../volume-fields.js';

type LastBackup = Pick<Summary, 'last' | 'lost'>;

/** A newer backup has just shown that the repository works. */
const FRESH_MS = 30 * 60_000;
const DISK_MS = 30_000;

/** Its subjects are the names of the repositories. */
export class LostBackups implements Schedule {
  readonly what = 'look for the last backups in a repository';
  readonly #deps: BackupDeps;
  readonly #catalog: Catalog;
  /** By the name of a repository: the hour of its last listing, and whether it lacked the file then. */
  readonly #listed = new Map<string, { readonly hour?: number; readonly lacksFile: boolean }>();

  constructor(deps: BackupDeps, catalog: Catalog) {
    this.#deps = deps;
    this.#catalog = catalog;
  }

  subjects(): string[] {
    return this.#deps.repositories.known().map(({ name }) => name);
  }

  dueRun(name: string): DueRun | null {
    const repository = this.#deps.repositories.known().find((one) => one.name === name);
    if (repository === undefined || this.#expectedIn(name).length === 0) return null;
    return { period: 'hourly', settings: '', run: (ctx) => this.#look(ctx, repository) };
  }

  /**
   * Deletes backups for a user, so that their absence is no loss. If one was the last of a project on another
   * host, that host still reports it.
   * @throws RepositoryError, also for an append-only repository
   */
  async remove(ctx: Ctx, name: string, ids: readonly string[]): Promise<void> {
    const { records, repositories, restic, summaries } = this.#deps;
    const repository = await repositories.get(ctx, name);
    const all = await restic.list(ctx, repository);
    await restic.forget(ctx, repository, ids);
    const isRemoved = ({ last }: LastBackup) => ids.includes(last?.id ?? '');
    const withPrevious = <One extends LastBackup>(summary: One): One => {
      if (!isRemoved(summary)) return summary;
      const { lineage, type } = all.find(({ id }) => id === summary.last?.id) ?? {};
      const previous = all.findLast(
        (one) => one.lineage === lineage && one.type === type && !ids.includes(one.id),
      );
      return {
        ...summary,
        last: previous && { id: previous.id, repository: name, at: previous.time },
        lost: undefined,
      };
    };
    for (const volume of records.volumes().filter((one) => isRemoved(summaryOf(one))))
      await records.change(ctx, volume, (now) => withSummary(now, withPrevious));
    for (const project of this.#ownProjects().filter((one) => resultsOf(one).some(isRemoved)))
      await summaries.change(ctx, project.name, (now) => now && withResults(now, withPrevious));
  }

  #ownVolumes() {
    const { node, records } = this.#deps;
    return records.volumes().filter((volume) => isControlledBy(volume, node));
  }

  #ownProjects() {
    const { node, summaries } = this.#deps;
    return summaries.known().filter((summary) => summary.node === node);
  }

  #expectedIn(repository: string): KnownBackup[] {
    return [...this.#ownVolumes().map(summaryOf), ...this.#ownProjects().flatMap(resultsOf)]
      .flatMap(({ last, lost }) => last ?? lost ?? [])
      .filter((backup) => backup.repository === repository);
  }

  async #look(ctx: Ctx, repository: Repository): Promise<Outcome> {
    const { name } = repository;
    const expected = this.#expectedIn(name);
    const now = {
      hour: periodNumber('hourly', new Date()),
      lacksFile: await this.#lacksFile(ctx, repository, expected),
    };
    const last = this.#listed.get(name) ?? { lacksFile: false };
    const isOld = ({ at }: KnownBackup) => Math.abs(Date.now() - Date.parse(at)) > FRESH_MS;
    if (now.lacksFile !== last.lacksFile || (now.hour !== last.hour && expected.some(isOld))) {
      await this.#check(ctx, name);
      this.#listed.set(name, now);
    }
    return 'postponed';
  }

  /** Only a hint: this host may reach the directory through another one (../repositories/catalog.ts). */
  async #lacksFile(ctx: Ctx, { url }: Repository, expected: readonly KnownBackup[]): Promise<boolean> {
    // Only then its ID is the name of its file.
    const backup = expected.find(({ id }) => sharedPrefixOf(id) === null);
    const { allowed, userDisk } = this.#deps;
    const location = parseLocation(url);
    if (location.kind !== 'directory' || !backup || !(await allowed.isAllowed(url))) return false;
    const file = path.join(location.path, 'snapshots', path.basename(backup.id));
    return (await userDisk.kindOf(withDeadline(ctx, DISK_MS), file)) === 'missing';
  }

  async #check(ctx: Ctx, name: string): Promise<void> {
    const { records, repositories, summaries } = this.#deps;
    // A backup that ends during the listing may be missing from it.
    const expected = this.#expectedIn(name).map(({ id }) => id);
    const listed = await this.#catalog
      .listAll(ctx, await repositories.get(ctx, name))
      .catch((reason: unknown) => {
        // A server that does not answer proves nothing. The next backup reports it.
        if (hasProblem(reason, 'missing', 'wrong password')) return [];
        throw reason;
      });
    const present = new Set(listed.map(({ id }) => id));
    const changesOf = ({ last, lost }: LastBackup): LastBackup | null => {
      const backup = last ?? lost;
      if (backup === undefined || !expected.includes(backup.id)) return null;
      // The disk with the repository may be mounted again.
      if (present.has(backup.id)) return last ? null : { last: backup, lost: undefined };
      return last ? { last: undefined, lost: backup } : null;
    };
    for (const volume of this.#ownVolumes().filter((one) => changesOf(summaryOf(one))))
      await records.change(ctx, volume, (now) => withSummary(now, (one) => ({ ...one, ...changesOf(one) })));
    for (const project of this.#ownProjects().filter((one) => resultsOf(one).some(changesOf)))
      await summaries.change(
        ctx,
        project.name,
        (now) => now && withResults(now, (one) => ({ ...one, ...changesOf(one) })),
      );
  }
}

/** Finds the repositories of the cluster. */
import type { Ctx } from '../../../context.js';
import type { RecordCache } from '../../../cluster/state/record-cache.js';
import { repositoryRecord } from './repository-record.js';
import type { Entry, State } from '../../../cluster/state/state.js';
import { missingRepositoryError } from '../backup-plan.js';
import type { Repository } from '../restic/restic.js';
import { backupKeys } from '../records.js';

/** Reads the records of repositories. In each list, the default one comes first. */
export interface Repositories {
  /** Answers from this host's cache, without a request. */
  known(): readonly Repository[];
  /** Reads them from shared state. */
  list(ctx: Ctx): Promise<readonly Repository[]>;
  /**
   * Reads one from shared state. Without a name, or with an empty one, returns the default one.
   * @throws `not_found` with the remedy
   */
  get(ctx: Ctx, name?: string): Promise<Repository>;
}

export function createRepositories(state: State, cache: RecordCache): Repositories {
  const list = async (ctx: Ctx) => decodeInOrder((await state.range(ctx, backupKeys.repositories)).entries);
  return {
    known: () => decodeInOrder(cache.list(backupKeys.repositories)),
    list,
    get: async (ctx, name) => chooseRepository(await list(ctx), name),
  };
}

function decodeInOrder(entries: readonly Entry[]): Repository[] {
  return repositoryRecord
    .decodeAll(entries)
    .toSorted((one, other) => one.rank - other.rank || (one.name < other.name ? -1 : 1));
}

/**
 * Returns the repository with this name, or without a name the first one.
 * @throws `not_found` with the remedy
 */
export function chooseRepository(all: readonly Repository[], name = ''): Repository {
  const found = name === '' ? all[0] : all.find((one) => one.name === name);
  if (found) return found;
  throw missingRepositoryError(
    name,
    all.map((one) => one.name),
  );
}

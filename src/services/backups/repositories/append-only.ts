/**
 * Records which repositories refuse to remove old backups. That is by design, so it is no problem until
 * nobody else removes them either, and the repository nears `MAX_BACKUPS`.
 */
import type { Ctx } from '../../../context.js';
import type { BackupDeps } from '../deps.js';
import { appendOnlyRecord, backupKeys, type CachedRecords } from '../records.js';
import { hasProblem, type Repository } from '../restic/restic.js';
import { repositoryRecord } from './repository-record.js';

export interface AppendOnlyRepository {
  readonly name: string;
  /** How many backups it had when it last refused a removal. */
  readonly backups: number;
}

/**
 * Removes expired backups, and records whether the repository has allowed that.
 * @param backups how many the repository has
 * @throws RepositoryError, also `append-only`
 */
export async function forgetExpired(
  ctx: Ctx,
  { restic, state }: BackupDeps,
  repository: Repository,
  { backups, ids }: { readonly backups: number; readonly ids: readonly string[] },
): Promise<void> {
  const key = backupKeys.appendOnly(repository.id);
  try {
    await restic.forget(ctx, repository, ids);
  } catch (reason) {
    const value = appendOnlyRecord.encode({ schema: 1, backups });
    if (hasProblem(reason, 'append-only')) await state.transact(ctx, { if: [], then: [{ put: key, value }] });
    throw reason;
  }
  if (await state.get(ctx, key)) await state.transact(ctx, { if: [], then: [{ delete: key }] });
}

/** Reads only from memory. */
export function knownAppendOnly({ cache }: CachedRecords): AppendOnlyRepository[] {
  return repositoryRecord.decodeAll(cache.list(backupKeys.repositories)).flatMap(({ id, name }) => {
    const entry = cache.get(backupKeys.appendOnly(id));
    return appendOnlyRecord.decodeAll(entry ? [entry] : []).map(({ backups }) => ({ name, backups }));
  });
}

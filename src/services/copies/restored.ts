/**
 * The directory for the data that a copy gets from a backup.
 *
 * INVARIANTS
 * - It is no volume, because root on each host can read those. It has files that otherwise never leave this
 *   host.
 * - Only root can enter it, because a backup can have devices and setuid programs. No container mounts it as
 *   a whole, so none can replace one of its entries with a link.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { CopyDeps } from './deps.js';
import { removeDirectory, ROOT, writeDirectory } from './directory.js';
import type { Restoration } from './origin.js';
import type { CopyPlan } from './plan.js';
import type { CopyRecord } from './record.js';

/** @param id that of the copy */
export function restoredPathOf({ paths }: Pick<CopyDeps, 'paths'>, pool: string, id: string): string {
  return path.join(paths.pool(pool), `copy-${id}`);
}

/**
 * Returns the pool on whose disk the directory can be.
 * @param named without it, the default pool of this host, or else `default`
 * @throws `invalid_argument` if the named one is unsuitable; `unavailable` if it is missing
 */
export async function poolForRestoring(
  { defaults, pools }: Pick<CopyDeps, 'defaults' | 'pools'>,
  named?: string,
): Promise<string> {
  const pool = pools.of(named ?? defaults.pool);
  if (pool.hasHost) await pool.requireDisk();
  // A growing image keeps only ahead of its volumes, whose writes would fail if other files filled it.
  if (pool.hasHost && (await pool.disk()).growthBytes === undefined) return pool.name;
  if (named === undefined) return poolForRestoring({ defaults, pools }, 'default');
  const why = pool.hasHost ? 'it is a growing image' : 'other hosts can read it';
  throw new AppError(
    'invalid_argument',
    `a copy of a project cannot be restored into pool ${named}, because ${why}: choose another one of "docker openebs pool ls"`,
  );
}

export async function createRestored(
  ctx: Ctx,
  deps: CopyDeps,
  id: string,
  restoration: Restoration,
  { services }: CopyPlan,
): Promise<void> {
  const directory = await deps.userDisk.realPathOf(ctx, restoredPathOf(deps, restoration.pool, id));
  await writeDirectory(ctx, deps, { directory, id }, { owner: ROOT, trees: [] });
  const mounts = services.flatMap((one) => one.mounts).filter(({ kind }) => kind === 'restored');
  await restoration.restore(ctx, [...new Set(mounts.map(({ source }) => path.basename(source)))]);
}

export async function removeRestored(
  ctx: Ctx,
  deps: CopyDeps,
  { id, restoredIn }: CopyRecord,
): Promise<void> {
  if (restoredIn === undefined) return;
  // Without its disk, the directory would count as deleted.
  await deps.pools.of(restoredIn).requireDisk();
  const directory = await deps.userDisk.realPathOf(ctx, restoredPathOf(deps, restoredIn, id));
  await removeDirectory(ctx, deps, { directory, id });
}

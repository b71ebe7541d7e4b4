/**
 * What a project has to know of rollbacks without room for a copy. They make the snapshot of a volume its live data, so the project's
 * snapshot cannot be used a second time.
 */
import type { Ctx } from '../context.js';
import type { ProjectDeps } from './deps.js';
import type { Manifest } from './manifest.js';

/** Returns the names of the volumes whose last rollback has made their part of this snapshot their data. */
export async function findExchanged(
  ctx: Ctx,
  { records, snapshots }: ProjectDeps,
  target: Manifest,
): Promise<string[]> {
  const found: string[] = [];
  for (const { id, name } of target.volumes) {
    if (id === null || (await records.fetch(ctx, name))?.id !== id) continue;
    const kept = (await snapshots.list(ctx, name)).findLast(({ kind }) => kind === 'rollback');
    if (kept?.project === target.project && kept.exchangedWith?.name === target.name) found.push(name);
  }
  return found;
}

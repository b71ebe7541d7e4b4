/**
 * What a project has to know of rollbacks without room for a copy. They make the snapshot of a volume its live data, so the project's
 * snapshot cannot be used a second time.
 */
import type { Ctx } from '../../context.js';
import type { ProjectDeps } from './deps.js';
import type { Manifest, SavedVolume } from './manifest.js';
import { findVolume } from './volume-operations.js';

/** Returns the volumes whose last rollback has made their part of this snapshot their data. */
export async function findExchanged(ctx: Ctx, deps: ProjectDeps, target: Manifest): Promise<SavedVolume[]> {
  const found: SavedVolume[] = [];
  for (const volume of target.volumes) {
    const record = await findVolume(ctx, deps, volume);
    if (record === null) continue;
    const kept = (await deps.snapshots.list(ctx, record.name)).findLast(({ kind }) => kind === 'rollback');
    if (kept?.project === target.project && kept.exchangedWith?.name === target.name) found.push(volume);
  }
  return found;
}

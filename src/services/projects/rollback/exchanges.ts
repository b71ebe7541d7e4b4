/**
 * Finds the volumes whose snapshot a rollback has consumed. Without space for a copy, a rollback makes the
 * snapshot the live data, so the project's snapshot cannot be used again.
 */
import type { Ctx } from '../../../context.js';
import type { ProjectDeps } from '../deps.js';
import type { Manifest } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';
import { findSavedVolume } from '../snapshots/volume-operations.js';

/** Returns the volumes whose last rollback consumed their part of this project snapshot. */
export async function findExchanged(ctx: Ctx, deps: ProjectDeps, target: Manifest): Promise<SavedVolume[]> {
  const found: SavedVolume[] = [];
  for (const volume of target.volumes) {
    const record = await findSavedVolume(ctx, deps, volume);
    if (record === null) continue;
    const kept = (await deps.snapshots.list(ctx, record.name)).findLast(({ kind }) => kind === 'rollback');
    if (kept?.project === target.project && kept.exchangedWith?.name === target.name) found.push(volume);
  }
  return found;
}

/**
 * Removes project snapshots, and cleans up after those that were not finished. Each function can be repeated
 * after a crash.
 */
import type { Ctx } from '../../../context.js';
import { WRITES_AT_ONCE } from '../../../cluster/state/record-cache.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { ProjectDeps } from '../deps.js';
import { releaseImages } from './kept-images.js';
import { type Manifest, volumesWithSnapshot } from '../model/manifest.js';
import { findSnapshot, type FoundSnapshot } from './volume-operations.js';
import { noteEvent } from './events.js';

/** Removes a project snapshot with the snapshots of its volumes, and the tags that only it needs. */
export async function removeSnapshot(ctx: Ctx, deps: ProjectDeps, manifest: Manifest): Promise<void> {
  const { project, name } = manifest;
  // Finds the parts first, so that nothing changes if the host of a volume is unavailable.
  const found = await findParts(ctx, deps, manifest);
  await deps.store.save({ ...manifest, state: 'removing' });
  await forEachConcurrently(found, WRITES_AT_ONCE, async ({ volume }) => {
    await deps.snapshots.remove(ctx, volume, name);
    await failPoint('after project has removed a snapshot');
  });
  await releaseImages(ctx, deps, project);
  await deps.store.delete(project, name);
  if (manifest.state === 'complete') noteEvent(deps, 'destroy', manifest);
}

/** Removes the snapshots that the volumes have of a manifest that is not complete. */
export async function removeParts(ctx: Ctx, deps: ProjectDeps, manifest: Manifest): Promise<void> {
  await forEachConcurrently(await findParts(ctx, deps, manifest), WRITES_AT_ONCE, ({ volume }) =>
    deps.snapshots.remove(ctx, volume, manifest.name),
  );
}

/** Makes a draft visible. */
export async function completeSnapshot(deps: ProjectDeps, draft: Manifest): Promise<void> {
  await deps.store.save({ ...draft, state: 'complete' });
  if (draft.state !== 'complete') noteEvent(deps, 'snapshot', draft);
}

/**
 * True if a rollback has switched a volume. The snapshot that it keeps is then the only copy of the newer
 * data.
 */
export async function holdsReplacedData(ctx: Ctx, deps: ProjectDeps, kept: Manifest): Promise<boolean> {
  if (kept.kind !== 'rollback' || kept.state === 'removing') return false;
  return (await findParts(ctx, deps, kept)).some(({ kind }) => kind === 'rollback');
}

async function findParts(ctx: Ctx, deps: ProjectDeps, manifest: Manifest): Promise<FoundSnapshot[]> {
  const found = volumesWithSnapshot(manifest).map((volume) => findSnapshot(ctx, deps, manifest, volume));
  return (await Promise.all(found)).filter((snapshot) => snapshot !== null);
}

/**
 * Removes or completes what no operation will finish. Call it only while no other operation of the project
 * runs.
 */
export async function settleUnfinished(ctx: Ctx, deps: ProjectDeps, project: string): Promise<void> {
  const { manifests } = await deps.store.list(project);
  for (const manifest of manifests.filter(({ state }) => state === 'draft' || state === 'removing')) {
    if (await holdsReplacedData(ctx, deps, manifest)) await completeSnapshot(deps, manifest);
    else await removeSnapshot(ctx, deps, manifest);
  }
}

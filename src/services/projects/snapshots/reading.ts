/** Gives later services what a project snapshot has. */
import type { Ctx } from '../../../context.js';
import type { ProjectDeps } from '../deps.js';
import type { Manifest } from '../model/manifest.js';
import type { Place } from '../model/place.js';
import { findSnapshot } from './volume-operations.js';

/** It contains secrets. */
export interface SnapshotContents {
  readonly manifest: Manifest;
  readonly places: readonly Place[];
  /** By the name that a volume had then: its snapshot as `VOLUME@NAME`, if that still exists. */
  readonly parts: ReadonlyMap<string, string>;
}

export async function readSnapshot(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  snapshot: string,
): Promise<SnapshotContents> {
  const manifest = await deps.store.getComplete(project, snapshot);
  const parts = new Map<string, string>();
  for (const volume of manifest.volumes) {
    const found = await findSnapshot(ctx, deps, manifest, volume);
    if (found) parts.set(volume.name, `${found.volume}@${found.name}`);
  }
  return { manifest, parts, places: await deps.tracker.placesOf(ctx, manifest) };
}

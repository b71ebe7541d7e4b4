/** Lets an operation of a project take and find the snapshots of its volumes. */
import type { Ctx } from '../../../context.js';
import type { Snapshot } from '../../../dataplane/pools/snapshots.js';
import type { Children } from '../../../operations/operation.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { ProjectDeps } from '../deps.js';
import type { Manifest } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';

/** Asks for the snapshots of some volumes of a draft. */
export interface VolumeSnapshot {
  readonly draft: Manifest;
  readonly volumes: readonly SavedVolume[];
  readonly maxHoldMs?: number | undefined;
}

/**
 * Takes the snapshots of some volumes of a draft at one point in time, in a child.
 * @throws `conflict` with the error of that child
 */
export async function snapshotVolumes(
  ctx: Ctx,
  deps: ProjectDeps,
  children: Children,
  { draft, volumes, maxHoldMs }: VolumeSnapshot,
): Promise<void> {
  const { project, name } = draft;
  await children.begin(ctx, 'snapshot', async (parent) => {
    if (await haveSnapshots(ctx, deps, draft, volumes)) return null;
    return deps.snapshots.begin(ctx, {
      volumes: volumes.map((volume) => volume.name),
      subject: `project ${project}`,
      name,
      kind: 'project',
      project,
      maxHoldMs,
      parent,
    });
  });
  await children.awaitSuccess(ctx, ['snapshot']);
}

/** True if each of these volumes has its part of the draft. Also true without volumes. */
export async function haveSnapshots(
  ctx: Ctx,
  deps: ProjectDeps,
  draft: Manifest,
  volumes: readonly SavedVolume[],
): Promise<boolean> {
  const find = (volume: SavedVolume) => findSnapshot(ctx, deps, draft, volume);
  // Usually they have none, which the first one shows.
  const [first, ...others] = volumes;
  if (first !== undefined && (await find(first)) === null) return false;
  return !(await Promise.all(others.map(find))).includes(null);
}

/**
 * Returns the record of a saved volume under the name that it has now, from the cache. Null if it was
 * removed.
 */
export function knownVolume({ records }: ProjectDeps, { id }: SavedVolume): VolumeRecord | null {
  const volume = id === null ? undefined : records.volumesById().get(id);
  return volume && volume.status !== 'removing' ? volume : null;
}

/** Like `knownVolume`, but asks shared state about the saved name first. */
export async function findSavedVolume(
  ctx: Ctx,
  deps: ProjectDeps,
  volume: SavedVolume,
): Promise<VolumeRecord | null> {
  if (volume.id === null) return null;
  await deps.records.fetch(ctx, volume.name);
  return knownVolume(deps, volume);
}

/**
 * Returns the snapshot of a volume that belongs to a project snapshot. Null also if the volume was removed.
 */
export async function findSnapshot(
  ctx: Ctx,
  deps: ProjectDeps,
  manifest: Pick<Manifest, 'project' | 'name'>,
  volume: SavedVolume,
): Promise<FoundSnapshot | null> {
  const record = await findSavedVolume(ctx, deps, volume);
  if (record === null) return null;
  const [found] = await deps.snapshots.list(ctx, record.name, manifest.name);
  return found && belongsToManifest(manifest, found) ? { ...found, volume: record.name } : null;
}

/** A snapshot, with the name that its volume has now. */
export interface FoundSnapshot extends Snapshot {
  readonly volume: string;
}

/** True if the snapshot of a volume belongs to this project snapshot. */
export function belongsToManifest(
  manifest: Pick<Manifest, 'project' | 'name'>,
  { name, project }: Snapshot,
): boolean {
  return name === manifest.name && project === manifest.project;
}

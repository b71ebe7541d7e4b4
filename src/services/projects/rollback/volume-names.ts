/**
 * Gives the volumes of a snapshot their names back. A project snapshot knows its volumes by their IDs, and
 * after `compose down -v` and `up`, new volumes have their names. A rollback sets those aside under other
 * names, so they never pass through the trash. A new volume can be a local one: then the rollback that
 * returns to the newer state gives it the name again.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { RunningOperation } from '../../../operations/operation.js';
import type { ProjectDeps } from '../deps.js';
import type { Manifest, RollbackStates } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';
import type { SetAsideVolume } from '../project-requests.js';
import { registerWithLabels } from '../sending/volume-labels.js';
import { findSavedVolume } from '../snapshots/volume-operations.js';

/** Leaves room for the name of a snapshot within the 255 characters of a volume's name. */
const MAX_STEM = 190;

/** Returns the substitute name for a volume that must give up its own name. */
function nameBeside(volume: string, snapshot: string): string {
  return `${volume.slice(0, MAX_STEM)}-${snapshot}`;
}

/** Returns a free name for a volume of the snapshot that leaves the trash: its own one if possible. */
export async function nameOutOfTrash(
  ctx: Ctx,
  { engine, records }: ProjectDeps,
  target: Manifest,
  { id, name }: SavedVolume,
): Promise<string> {
  const local = await engine.localVolumes(ctx);
  const isFree = (wanted: string) =>
    !local.has(wanted) && records.volumes().every((one) => one.name !== wanted);
  return [name, nameBeside(name, target.name)].find(isFree) ?? nameBeside(name, id ?? '');
}

/** Returns the local volumes of a snapshot that its rollback has set aside, if they can return. */
export async function findReturningLocals(
  ctx: Ctx,
  { engine }: ProjectDeps,
  target: Manifest,
): Promise<SavedVolume[]> {
  if (target.rollback === undefined) return [];
  const local = await engine.localVolumes(ctx);
  return target.volumes.filter(
    ({ id, name }) => id === null && local.has(nameBeside(name, target.name)) && !local.has(name),
  );
}

/** Returns such a volume as an entry of `incoming`. */
export function asIncoming(target: Manifest, volume: SavedVolume): SavedVolume {
  return { ...volume, name: nameBeside(volume.name, target.name) };
}

function returningLocals({ target, kept }: RollbackStates): SavedVolume[] {
  const incoming = (kept.incoming ?? []).filter(({ id }) => id === null).map(({ name }) => name);
  return target.volumes.filter((one) => incoming.includes(asIncoming(target, one).name));
}

/** Returns the volumes of the snapshot that the rollback brings back, by their names in that snapshot. */
export function rolledBackVolumes({ target, kept }: RollbackStates): SavedVolume[] {
  const present = [...kept.volumes, ...(kept.incoming ?? []), ...(kept.finished ?? [])];
  return target.volumes.filter(({ id }) => id !== null && present.some((one) => one.id === id));
}

/** Returns the newer volumes that must give up their names. */
export function setAsideVolumes(rollback: RollbackStates): SetAsideVolume[] {
  const { kept } = rollback;
  const wanted = [...rolledBackVolumes(rollback), ...returningLocals(rollback)];
  const isInTheWay = ({ id, name }: SavedVolume) =>
    wanted.some((one) => one.name === name) && (id === null || !wanted.some((one) => one.id === id));
  return kept.volumes.filter(isInTheWay).map(({ name }) => ({ name, newName: nameBeside(name, kept.name) }));
}

/**
 * Renames the volumes. The containers of those that it sets aside must be gone. It observes what is left
 * to do, so it can be repeated.
 */
export async function restoreVolumeNames(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  operation: Pick<RunningOperation<unknown>, 'containers' | 'id'>,
): Promise<void> {
  const { kept, target } = rollback;
  const isInPlace = ({ id, name }: SavedVolume) =>
    kept.volumes.some((one) => one.id === id && one.name === name);
  for (const volume of rolledBackVolumes(rollback).filter((one) => !isInPlace(one))) {
    const { name } = volume;
    const aside = nameBeside(name, kept.name);
    if (kept.volumes.some((one) => one.name === name && one.spec.Driver === 'local'))
      await deps.localNames.rename(ctx, operation, { from: name, to: aside });
    await restoreName(ctx, deps, volume, aside);
    await registerWithLabels(ctx, deps, volume);
    const mount = deps.pathMounts.all().find((one) => one.volume === volume.name);
    if (mount && volume.id !== null) await deps.pathMounts.add(ctx, { ...mount, id: volume.id });
  }
  for (const volume of returningLocals(rollback)) {
    const { name, spec } = volume;
    await freeName(ctx, deps, name, nameBeside(name, kept.name));
    await deps.localNames.rename(ctx, operation, { from: asIncoming(target, volume).name, to: name, spec });
  }
}

async function restoreName(ctx: Ctx, deps: ProjectDeps, volume: SavedVolume, aside: string): Promise<void> {
  const { name } = volume;
  const own = await findSavedVolume(ctx, deps, volume);
  if (own === null)
    throw new AppError('conflict', `somebody has removed the former volume ${name} during the rollback`);
  if (own.name === name) return;
  await freeName(ctx, deps, name, aside);
  await deps.volumes.rename(ctx, own, name);
  await failPoint('after project has renamed a volume');
}

async function freeName(ctx: Ctx, deps: ProjectDeps, name: string, aside: string): Promise<void> {
  const holder = deps.records.volume(name);
  if (holder !== null) await deps.volumes.rename(ctx, holder, aside);
  await failPoint('after project has set a volume aside');
  // This inspection makes the engine forget the newer volume's labels, because it finds no volume. With those
  // labels, Compose would offer to delete the data.
  await deps.engine.inspect(ctx, 'volumes', name);
}

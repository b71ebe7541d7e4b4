/**
 * Replaces the containers and networks of a project with those of a snapshot. It observes what is left to do,
 * so it can be repeated.
 */
import type { Ctx } from '../../../context.js';
import { isOwnNetwork, removeIfUnused } from '../../../docker/compose-objects.js';
import { usedContainersOf, networksOf, volumesOf } from '../../../docker/container-spec.js';
import { labelsOf } from '../../../docker/container-labels.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { failPoint } from '../../../lib/fail-points.js';
import { setAsideVolumes } from './volume-names.js';
import { restoreReferences } from '../snapshots/kept-images.js';
import type { Manifest, RollbackStates } from '../model/manifest.js';
import {
  declaresDependencies,
  HASH_LABEL,
  type SavedContainer,
  type SavedNetwork,
  uses,
  withNewIds,
} from '../../../docker/saved-container.js';
import { createNetworks, restoreContainer, type TaggingDeps } from '../../../docker/creation.js';

const AT_ONCE = 8;

export interface ReplacementDeps extends TaggingDeps {
  /** The names of those that other containers have joined. A stopped one cannot start in a successor. */
  readonly sharedNetworks: readonly string[];
  /** Runs once the newer containers are gone, because Docker keeps a volume that a container has. */
  readonly restoreVolumeNames: () => Promise<void>;
}

/**
 * Replaces the stopped containers, and leaves the new ones stopped. Returns the containers that the project
 * has then.
 */
export async function replaceContainers(
  ctx: Ctx,
  deps: ReplacementDeps,
  rollback: RollbackStates,
): Promise<SavedContainer[]> {
  const { engine } = deps;
  const { target, kept } = rollback;
  const unchanged = new Set<string>();
  // A prune may have removed some of them.
  for (const id of unchangedContainers(rollback))
    if (await engine.inspect(ctx, 'containers', id)) unchanged.add(id);
  const outdated = kept.containers.filter(({ id }) => !unchanged.has(id));
  await forEachConcurrently(outdated.toReversed(), AT_ONCE, async ({ id }) => {
    await engine.remove(ctx, 'containers', id);
    await failPoint('after project has removed a container');
  });
  await deps.restoreVolumeNames();
  await restoreNetworks(ctx, deps, rollback);
  return createContainers(ctx, deps, target, unchanged);
}

/**
 * Creates the saved containers that do not exist, with their volumes, and gives their images their tags.
 * @param unchanged the IDs of those to leave alone
 * @returns all of them, with the IDs that they have now
 */
export async function createContainers(
  ctx: Ctx,
  deps: TaggingDeps,
  target: Pick<Manifest, 'containers' | 'deployment' | 'volumes'>,
  unchanged: ReadonlySet<string> = new Set(),
): Promise<SavedContainer[]> {
  const { engine } = deps;
  for (const { name, spec, isMounted } of target.volumes)
    if (isMounted && (await engine.inspect(ctx, 'volumes', name)) === null)
      await engine.create(ctx, 'volumes', name, spec);
  // Restores the tags before the containers too: if creating one fails, `compose up` must not find the newer
  // images.
  await restoreReferences(ctx, deps, target);
  const newIds = new Map<string, string>();
  const missing = target.containers.filter(({ id }) => !unchanged.has(id));
  const creations = new Map<SavedContainer, Promise<void>>();
  const create = async (container: SavedContainer) => {
    const earlier = [...creations].filter(([other]) => mustFollow(container, other));
    await Promise.all(earlier.map(([, created]) => created));
    const spec = withNewIds(container.spec, newIds);
    newIds.set(container.id, await restoreContainer(ctx, deps, { ...container, spec }));
  };
  await forEachConcurrently(missing, AT_ONCE, (container) => {
    const creation = create(container);
    creations.set(container, creation);
    return creation;
  });
  // Restores the tags again, because creating each container has moved the tag to its own image.
  await restoreReferences(ctx, deps, target);
  return target.containers.map((one) => ({
    ...one,
    id: newIds.get(one.id) ?? one.id,
    spec: withNewIds(one.spec, newIds),
  }));
}

/** True if a container cannot be created at the same time as one before it in the list. */
function mustFollow(container: SavedContainer, earlier: SavedContainer): boolean {
  const { image, spec } = container;
  const needsSameTag = image.reference === earlier.image.reference && image.id !== earlier.image.id;
  // The engine copies the files of each image into an empty volume, without a lock.
  const sharesVolume = volumesOf(spec).some((name) => volumesOf(earlier.spec).includes(name));
  // Without declared dependencies, later starts follow the order of creation.
  return !declaresDependencies(container) || uses(container, earlier) || needsSameTag || sharesVolume;
}

/**
 * Returns the IDs of the containers that the update has left alone. They stay, with their logs and their own
 * files.
 */
export function unchangedContainers(rollback: RollbackStates): ReadonlySet<string> {
  const { target, kept } = rollback;
  // The engine keeps the labels of a volume while a container has it.
  const renamed = setAsideVolumes(rollback).map(({ name }) => name);
  const isSameNetwork = (key: string) => {
    const before = target.networks.find(({ id, name }) => key === id || key === name);
    return kept.networks.some(({ id }) => id === before?.id);
  };
  const replaced = new Set<string>();
  const unchanged = new Set<string>();
  for (const { id, name, spec } of target.containers) {
    const now = kept.containers.find((one) => one.id === id && one.name === name);
    const isSame =
      now !== undefined &&
      !volumesOf(spec).some((volume) => renamed.includes(volume)) &&
      networksOf(spec).every((key) => isSameNetwork(key) && networksOf(now.spec).includes(key)) &&
      !usedContainersOf(spec).some((other) => replaced.has(other));
    (isSame ? unchanged : replaced).add(id);
  }
  return unchanged;
}

async function restoreNetworks(
  ctx: Ctx,
  deps: ReplacementDeps,
  { target, kept }: RollbackStates,
): Promise<void> {
  for (const { id } of outdatedNetworks(target, kept.networks, deps.sharedNetworks))
    await removeIfUnused(ctx, deps.engine, id);
  await createNetworks(ctx, deps, target.networks);
}

/** Returns the present networks that a rollback removes, or creates again. */
export function outdatedNetworks(
  target: Manifest,
  present: readonly SavedNetwork[],
  shared: ReplacementDeps['sharedNetworks'],
): SavedNetwork[] {
  const hashOf = ({ spec }: SavedNetwork) => labelsOf(spec)[HASH_LABEL];
  return present.filter(
    (network) =>
      isOwnNetwork(target.project, network) &&
      !shared.includes(network.name) &&
      !target.networks.some((one) => one.name === network.name && hashOf(one) === hashOf(network)),
  );
}

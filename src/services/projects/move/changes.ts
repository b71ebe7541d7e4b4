/** Finds out what users have done to a project while its move was interrupted. */
import type { Ctx } from '../../../context.js';
import { labelsOf } from '../../../docker/container-labels.js';
import { observeContainers } from '../../../docker/compose-objects.js';
import { HASH_LABEL, type SavedContainer } from '../../../docker/saved-container.js';
import type { ProjectDeps } from '../deps.js';
import type { Plan } from './plan.js';

/**
 * Unlike the ID of the image, this label stays the same on another host. Compose 1 lacks it, but its hash
 * covers the image.
 */
const IMAGE_LABEL = 'com.docker.compose.image';

/**
 * True if a host has a container that Compose has created with another configuration or image than the move
 * knows.
 */
export function isUpdated(saved: readonly SavedContainer[], now: readonly SavedContainer[]): boolean {
  const versionOf = ({ name, spec }: SavedContainer) =>
    JSON.stringify([name, labelsOf(spec)[HASH_LABEL], labelsOf(spec)[IMAGE_LABEL]]);
  const known = new Set(saved.map(versionOf));
  return now.some((container) => !known.has(versionOf(container)));
}

/** True if somebody has updated the project on its new host. */
export async function isUpdatedThere(
  ctx: Ctx,
  deps: ProjectDeps,
  { node, definition }: Plan,
): Promise<boolean> {
  const engine = deps.hosts.engineOf(node);
  const { containers } = await observeContainers(ctx, engine, definition.project);
  return isUpdated(definition.containers, containers);
}

/** Describes a project so that another host can run it, and creates it there. */

import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import type { ProjectDeps } from '../deps.js';
import { withCopiedFiles } from '../draft.js';
import type { Deployment } from '../model/deployment.js';
import type { Definition } from '../model/definition.js';
import { observeProject, withImages } from '../observation.js';
import { disableRestarts, stopContainers } from '../../../docker/lifecycle.js';
import { createContainers } from '../replacement.js';
import { isOwnNetwork, removeIfUnused } from '../../../docker/compose-objects.js';
import { createNetworks, removeDuplicates } from '../../../docker/creation.js';
import { newerThanOwn } from './images.js';

/** Describes a project as it is on this host now. */
export async function packProject(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  onDisk: Deployment,
): Promise<Definition> {
  const objects = await observeProject(ctx, deps, project, { declared: onDisk.volumes });
  const deployment = await withImages(ctx, deps, onDisk);
  const containers = await Promise.all(
    objects.containers.map((one) => withCopiedFiles(ctx, deps, one, deployment)),
  );
  return { ...objects, project, containers, deployment };
}

/**
 * Creates what is missing of a project, and leaves its containers stopped. No other host may use its volumes,
 * because an engine mounts them when it creates a container.
 * @param definition with the IDs that the images have on that engine
 */
export async function unpackProject(ctx: Ctx, engine: DockerClient, definition: Definition): Promise<void> {
  const own = definition.networks.filter((network) => isOwnNetwork(definition.project, network));
  await createNetworks(ctx, { engine }, own);
  for (const network of definition.networks.filter((one) => !own.includes(one)))
    await removeDuplicates(ctx, { engine }, network);
  await createContainers(ctx, { engine, isTagKept: newerThanOwn(definition) }, definition);
}

/** Stops the containers of a project for good, and removes them with its networks. Its volumes stay. */
export async function removeProject(ctx: Ctx, engine: DockerClient, definition: Definition): Promise<void> {
  const { project, containers, networks } = definition;
  const existing = new Set(await engine.labeledContainers(ctx, project));
  const present = containers.filter(({ id }) => existing.has(id));
  await disableRestarts(ctx, engine, present);
  await stopContainers(ctx, engine, present);
  for (const { id } of present.toReversed()) await engine.remove(ctx, 'containers', id);
  for (const network of networks.filter((one) => isOwnNetwork(project, one)))
    await removeIfUnused(ctx, engine, network.name);
}

/** Returns the names of the volumes that the containers of a project mount, except local ones. */
export function mountedVolumesOf({ volumes }: Definition): string[] {
  return volumes
    .filter(({ isMounted, spec }) => isMounted && spec.Driver !== 'local')
    .map(({ name }) => name);
}

/** Describes a project so that another host can run it, and creates it there. */

import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import type { ProjectDeps } from '../deps.js';
import { withCopiedFiles } from '../snapshots/draft.js';
import type { Deployment } from '../model/deployment.js';
import type { Definition } from '../model/definition.js';
import { observeProject, withImages } from '../observation.js';
import { disableRestarts, stopContainers } from '../../../docker/lifecycle.js';
import { createContainers } from '../rollback/replacement.js';
import { isOwnNetwork, removeIfUnused } from '../../../docker/compose-objects.js';
import { networksOf } from '../../../docker/container-spec.js';
import { createNetworks, removeDuplicates } from '../../../docker/creation.js';
import { observeNetwork, type SavedNetwork } from '../../../docker/saved-container.js';
import { failPoint } from '../../../lib/fail-points.js';
import { sparingNewerTags } from './images.js';

/** Describes a project as it is on this host now. */
export async function packProject(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  onDisk: Deployment,
): Promise<Definition> {
  const objects = await observeProject(ctx, deps, project, { declared: onDisk.volumes });
  const deployment = await withImages(ctx, deps, onDisk);
  const containers = await withSecrets(ctx, deps, { ...objects, project, deployment });
  return { ...objects, project, containers, deployment };
}

/**
 * Creates what is missing of a project, and leaves its containers stopped. No other host may use its volumes,
 * because an engine mounts them when it creates a container.
 * @param sent with the IDs that the images have on that engine
 * @param networks those that it may create. By default, the external ones must exist
 */
export async function unpackProject(
  ctx: Ctx,
  engine: DockerClient,
  sent: Definition,
  networks = ownNetworksOf(sent),
): Promise<void> {
  const isTagKept = await sparingNewerTags(ctx, engine, sent);
  await createNetworks(ctx, { engine }, networks);
  for (const network of sent.networks.filter((one) => !networks.includes(one)))
    await removeDuplicates(ctx, { engine }, network);
  await createContainers(ctx, { engine, isTagKept }, sent);
}

function ownNetworksOf({ networks, project }: Definition): SavedNetwork[] {
  return networks.filter((network) => isOwnNetwork(project, network));
}

/** Stops the containers of a project for good, and removes them with its networks. Its volumes stay. */
export async function removeProject(ctx: Ctx, engine: DockerClient, definition: Definition): Promise<void> {
  const { project, containers } = definition;
  const existing = new Set(await engine.labeledContainers(ctx, project));
  const present = containers.filter(({ id }) => existing.has(id));
  await disableRestarts(ctx, engine, present);
  await stopContainers(ctx, engine, present);
  const networks = ownNetworksOf(definition).map(({ name }) => name);
  await removeStopped(ctx, engine, { project, containers: present }, networks);
}

/** Removes stopped containers, and those of these networks that are the project's own and unused. */
export async function removeStopped(
  ctx: Ctx,
  engine: DockerClient,
  { containers, project }: Pick<Definition, 'containers' | 'project'>,
  networks = containers.flatMap(({ spec }) => networksOf(spec)),
): Promise<void> {
  for (const { id } of containers.toReversed()) await engine.remove(ctx, 'containers', id);
  await failPoint('after project has removed its containers');
  for (const key of new Set(networks))
    for (const network of await observeNetwork(ctx, { engine }, key))
      if (isOwnNetwork(project, network)) await removeIfUnused(ctx, engine, network.id);
}

/** Returns the names of the volumes that the containers of a project mount, except local ones. */
export function mountedVolumesOf({ volumes }: Definition): string[] {
  return volumes
    .filter(({ isMounted, spec }) => isMounted && spec.Driver !== 'local')
    .map(({ name }) => name);
}

/** Returns the containers with the files that Compose has copied. Those that `down` has removed have none. */
export function withSecrets(
  ctx: Ctx,
  deps: ProjectDeps,
  { containers, deployment }: Definition,
): Promise<Definition['containers']> {
  return Promise.all(containers.map((container) => withCopiedFiles(ctx, deps, container, deployment)));
}

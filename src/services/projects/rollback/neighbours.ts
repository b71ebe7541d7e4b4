/** Finds what a project shares with other containers, so that a rollback spares or names them. */
import type { Ctx } from '../../../context.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { projectOf, usedContainersOf } from '../../../docker/container-spec.js';
import { nameOf } from '../../../docker/containers.js';
import { imageOf, type SavedImage } from '../../../docker/saved-container.js';
import type { ContainerSummary } from '../../../docker/shapes.js';
import { few } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import { type Definition, imagesOf, type ProjectObjects } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import { repositoryOf } from '../observation.js';

/** A container outside of the project, or a service of another project that is down. */
export interface Neighbour {
  /** Such as `project blog`, or `container proxy`. */
  readonly owner: string;
  readonly image: SavedImage;
  readonly volumes: readonly string[];
  readonly networks: readonly string[];
  /** The names or IDs of the containers whose namespaces or volumes it shares. */
  readonly containers: readonly string[];
}

export async function findNeighbours(ctx: Ctx, deps: ProjectDeps, project: string): Promise<Neighbour[]> {
  const { engine, store } = deps;
  const listed = (await engine.list(ctx, 'containers')).filter((one) => !isOwnContainer(one));
  const neighbours: Neighbour[] = [];
  for (const container of listed.filter((one) => projectOf(one) !== project))
    neighbours.push(...(await describeContainer(ctx, deps, container)));
  const existing = new Set([project, ...listed.map(projectOf)]);
  for (const name of (await store.projects()).filter((one) => !existing.has(one))) {
    // The damaged file of another project must not prevent this rollback.
    const definition = await store.findDefinition(name).catch(() => null);
    if (definition) neighbours.push(...describeAbsent(definition));
  }
  return neighbours;
}

/** A list shows the ID of an image in place of a tag that has moved. */
async function describeContainer(
  ctx: Ctx,
  { engine }: ProjectDeps,
  listed: ContainerSummary,
): Promise<Neighbour[]> {
  const inspected = await engine.inspect(ctx, 'containers', listed.Id);
  if (inspected === null) return [];
  const project = projectOf(listed);
  return [
    {
      owner: project === '' ? `container ${nameOf(listed)}` : `project ${project}`,
      image: imageOf(inspected),
      volumes: engine.volumesOf(inspected),
      networks: Object.keys(inspected.NetworkSettings.Networks),
      containers: usedContainersOf(inspected),
    },
  ];
}

function describeAbsent({ containers, project, volumes }: Definition): Neighbour[] {
  return containers.map(({ image }) => ({
    owner: `project ${project}`,
    image,
    volumes: volumes.filter(({ isMounted }) => isMounted).map(({ name }) => name),
    networks: [],
    containers: [],
  }));
}

/** Returns who would change to this image at their next `up` if it got its tag back. */
export function otherUsersOfTag(neighbours: readonly Neighbour[], { id, reference }: SavedImage): string[] {
  return ownersOf(
    neighbours,
    ({ image }) => image.id !== id && fullTagOf(image.reference) === fullTagOf(reference),
  );
}

function fullTagOf(reference: string): string {
  const [suffix = ':latest'] = /@.*|:[^/:]*$/.exec(reference) ?? [];
  return repositoryOf(reference) + suffix;
}

/** What a rollback changes. */
export interface Changes {
  readonly target: Manifest;
  readonly present: ProjectObjects;
  /** The volumes that get older data. */
  readonly volumes: readonly string[];
}

/** Returns a sentence for each volume or container that a rollback changes for others too. */
export function warningsOnNeighbours(
  neighbours: readonly Neighbour[],
  { present, target, volumes }: Changes,
): string[] {
  const warnings: string[] = [];
  for (const volume of volumes) {
    const users = ownersOf(neighbours, (one) => one.volumes.includes(volume));
    if (users.length > 0) warnings.push(`volume ${volume} gets its older data for ${few(users)} too`);
  }
  for (const { id, name } of present.containers.filter(
    (one) => !target.containers.some(({ id }) => id === one.id),
  )) {
    const users = ownersOf(neighbours, ({ containers }) => containers.includes(id));
    if (users.length > 0)
      warnings.push(
        `${few(users)} is attached to container ${name}, which is replaced: create it again afterwards`,
      );
  }
  return warnings;
}

/** Returns a sentence for each tag that stays with a newer image. */
export async function warningsOnTags(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  neighbours: readonly Neighbour[],
): Promise<string[]> {
  const warnings: string[] = [];
  for (const image of new Map(imagesOf(target).map((one) => [one.reference, one])).values()) {
    const users = otherUsersOfTag(neighbours, image);
    const tagged = users.length > 0 ? await deps.engine.inspect(ctx, 'images', image.reference) : null;
    if (tagged !== null && tagged.Id !== image.id)
      warnings.push(
        `the tag ${image.reference} stays with the newer image, because ${few(users)} uses it. So "docker compose up" would repeat the update: first name the former version in the Compose file`,
      );
  }
  return warnings;
}

function ownersOf(neighbours: readonly Neighbour[], isAffected: (one: Neighbour) => boolean): string[] {
  return [...new Set(neighbours.filter(isAffected).map(({ owner }) => owner))];
}

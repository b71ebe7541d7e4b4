/** Finds and removes the containers and networks of a Compose project in any engine. */
import type { Ctx } from '../context.js';
import type { DockerClient } from './client.js';
import { type ComposeSource, composeSourceOf, HOME_LABEL } from './compose-source.js';
import { composeProjectOf, type InspectImage, labelsOf, PROJECT_LABEL } from './container-labels.js';
import { isTransient, serviceOf } from './container-spec.js';
import {
  inDependencyOrder,
  saveContainer,
  type SavedContainer,
  type SavedNetwork,
} from './saved-container.js';
import type { Container, TextMap } from './shapes.js';

/** The containers of a project as they are now. */
export interface ObservedContainers {
  /** Each comes after those that it depends on. */
  readonly containers: SavedContainer[];
  /** The paths with which Compose has created the newest container. */
  readonly source: ComposeSource;
  /** The node that has these paths, if that is known. */
  readonly home: string | undefined;
}

/** Observes the containers of a project. Those of `compose run` and of hooks are not part of it. */
export async function observeContainers(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
): Promise<ObservedContainers> {
  const members = await inspectMembers(ctx, engine, project);
  // Nextcloud AIO creates containers with only the label of its project. They name no files.
  const newest = members.findLast(({ Config }) => serviceOf(Config) !== '') ?? members.at(-1);
  const labels = await ownLabelsOf(newest, (id) => engine.inspect(ctx, 'images', id));
  const containers = inDependencyOrder(members.map(saveContainer));
  return { containers, source: composeSourceOf(labels), home: labels[HOME_LABEL] };
}

/** Inspects the containers of a project, the oldest first. */
export async function inspectMembers(ctx: Ctx, engine: DockerClient, project: string): Promise<Container[]> {
  const inspectImage: InspectImage = (id) => engine.inspect(ctx, 'images', id);
  const members: Container[] = [];
  for (const id of await engine.labeledContainers(ctx, project)) {
    const inspected = await engine.inspect(ctx, 'containers', id);
    if (inspected === null || isTransient(inspected.Config)) continue;
    if ((await composeProjectOf(inspected, inspectImage)) === project) members.push(inspected);
  }
  const createdMs = ({ Created }: Container) => Date.parse(Created);
  return members.toSorted((one, other) => createdMs(one) - createdMs(other));
}

/**
 * Returns the labels that the container did not inherit from its image. Root reads and writes the files that
 * labels name, so an image must not choose them.
 */
export async function ownLabelsOf(
  container: Container | undefined,
  inspectImage: InspectImage,
): Promise<TextMap> {
  if (!container) return {};
  const image = await inspectImage(container.Image);
  if (!image) return {};
  const inherited = labelsOf(image);
  const own = Object.entries(container.Config.Labels ?? {}).filter(
    ([name, value]) => inherited[name] !== value,
  );
  return Object.fromEntries(own);
}

/** True if Compose has created the network for this project. */
export function isOwnNetwork(project: string, { spec }: SavedNetwork): boolean {
  return labelsOf(spec)[PROJECT_LABEL] === project;
}

/** Removes a network, unless a container of another project, such as a proxy, has joined it. */
export async function removeIfUnused(ctx: Ctx, engine: DockerClient, network: string): Promise<void> {
  const inspected = await engine.inspect(ctx, 'networks', network);
  if (inspected && Object.keys(inspected.Containers).length === 0)
    await engine.remove(ctx, 'networks', inspected.Id);
}

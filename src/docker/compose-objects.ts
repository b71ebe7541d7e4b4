/** Finds and removes the containers and networks of a Compose project in any engine. */
import type { Ctx } from '../context.js';
import { type DockerClient, inspectContainers, projectFilter } from './client.js';
import { type ComposeSource, composeSourceOf, HOME_LABEL } from './compose-source.js';
import { composeProjectOf, type InspectImage, labelsOf, PROJECT_LABEL } from './container-labels.js';
import { isTransient, serviceOf } from './container-spec.js';
import { nameOf } from './containers.js';
import {
  inDependencyOrder,
  saveContainer,
  type SavedContainer,
  type SavedNetwork,
} from './saved-container.js';
import type { Container, ContainerSummary, TextMap } from './shapes.js';

/** Where the containers of a project come from. */
interface Origin {
  /** The paths with which Compose has created the newest container. */
  readonly source: ComposeSource;
  /** The node that has these paths, if that is known. */
  readonly home: string | undefined;
}

/** The containers of a project as they are now. */
export interface ObservedContainers extends Origin {
  /** Each comes after those that it depends on. */
  readonly containers: SavedContainer[];
}

/** Observes the containers that `listMembers` finds. */
export async function observeContainers(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
): Promise<ObservedContainers> {
  const members = await inspectMembers(ctx, engine, project);
  const containers = inDependencyOrder(members.map(saveContainer));
  return { containers, ...(await originOf(ctx, engine, members)) };
}

/**
 * Like `observeContainers`, for a caller that needs only what never changes in a container, and its name. It
 * takes these from `known` if that has all containers.
 */
export async function recognizeContainers(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
  known: readonly SavedContainer[],
): Promise<ObservedContainers> {
  const listed = await listMembers(ctx, engine, project);
  const containers = known.filter(({ id, name }) =>
    listed.some((one) => one.Id === id && nameOf(one) === name),
  );
  const origin = containers.length === listed.length ? await originOfListed(ctx, engine, listed) : null;
  return origin ? { containers, ...origin } : observeContainers(ctx, engine, project);
}

/**
 * Like `observeContainers`, without the containers, so it inspects only the newest ones. Null if there is
 * none.
 */
export async function observeOrigin(ctx: Ctx, engine: DockerClient, project: string): Promise<Origin | null> {
  return originOfListed(ctx, engine, await listMembers(ctx, engine, project));
}

async function originOfListed(
  ctx: Ctx,
  engine: DockerClient,
  listed: readonly ContainerSummary[],
): Promise<Origin | null> {
  const ofServices = listed.filter((one) => serviceOf(one) !== '');
  // A list has the time of creation only in whole seconds.
  const newest = Math.max(...ofServices.map(({ Created }) => Created));
  const candidates = ofServices.filter(({ Created }) => Created === newest);
  // One `up` creates many in a second, all with the same origin.
  const keyOf = ({ Labels }: ContainerSummary) =>
    JSON.stringify([composeSourceOf(Labels), Labels[HOME_LABEL]]);
  const isOneOrigin = new Set(candidates.map(keyOf)).size === 1;
  const members = await inspectListed(ctx, engine, isOneOrigin ? candidates.slice(0, 1) : candidates);
  if (members.length > 0) return originOf(ctx, engine, members);
  const all = await inspectListed(ctx, engine, listed);
  return all.length > 0 ? originOf(ctx, engine, all) : null;
}

/** @param members the oldest first */
async function originOf(ctx: Ctx, engine: DockerClient, members: readonly Container[]): Promise<Origin> {
  // Nextcloud AIO creates containers with only the label of its project. They name no files.
  const newest = members.findLast(({ Config }) => serviceOf(Config) !== '') ?? members.at(-1);
  const labels = await ownLabelsOf(newest, (id) => engine.inspect(ctx, 'images', id));
  return { source: composeSourceOf(labels), home: labels[HOME_LABEL] };
}

/** True if a container is part of the project. */
export async function hasMembers(ctx: Ctx, engine: DockerClient, project: string): Promise<boolean> {
  return (await listMembers(ctx, engine, project)).length > 0;
}

/** Lists the containers of a project. Those of `compose run` and of hooks are not part of it. */
export async function listMembers(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
): Promise<ContainerSummary[]> {
  const inspectImage: InspectImage = (id) => engine.inspect(ctx, 'images', id);
  const members: ContainerSummary[] = [];
  for (const one of await engine.list(ctx, 'containers', projectFilter(project)))
    if (!isTransient(one) && (await composeProjectOf(one, inspectImage)) === project) members.push(one);
  return members;
}

/** Inspects the containers of a project, the oldest first. */
export async function inspectMembers(ctx: Ctx, engine: DockerClient, project: string): Promise<Container[]> {
  return inspectListed(ctx, engine, await listMembers(ctx, engine, project));
}

/** Returns the oldest first, and leaves out those that are gone. */
async function inspectListed(
  ctx: Ctx,
  engine: DockerClient,
  listed: readonly ContainerSummary[],
): Promise<Container[]> {
  const ids = listed.map(({ Id }) => Id);
  const members = await inspectContainers(ctx, engine, ids);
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

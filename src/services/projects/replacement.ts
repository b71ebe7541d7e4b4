/** Replaces the containers and networks of a project with those of a snapshot. It observes what is left to do, so it can be repeated. */
import type { Ctx } from '../../context.js';
import { containersOf, endpointsOf, networksOf } from '../../docker/container-spec.js';
import { AppError, hasCode } from '../../errors.js';
import { labelsOf, PROJECT_LABEL } from '../../docker/container-labels.js';
import { failPoint } from '../../lib/fail-points.js';
import type { ProjectDeps } from './deps.js';
import { restoreReference, restoreReferences, type TaggingDeps } from './kept-images.js';
import type { Manifest, SavedContainer, SavedNetwork } from './manifest.js';
import { HASH_LABEL, withNewIds } from './saved-container.js';
import { changeShared } from '../../docker/shared-objects.js';

type EngineDeps = Pick<ProjectDeps, 'engine'>;

/** The two states of a rollback. */
export interface Rollback {
  readonly target: Manifest;
  /** The project as it was when the rollback began. */
  readonly kept: Manifest;
}

/** Replaces the stopped containers, and leaves the new ones stopped. */
export async function replaceContainers(ctx: Ctx, deps: ProjectDeps, rollback: Rollback): Promise<void> {
  const { engine } = deps;
  const { target, kept } = rollback;
  const unchanged = unchangedContainers(rollback);
  for (const { id } of kept.containers.toReversed()) {
    if (!unchanged.has(id)) await engine.remove(ctx, 'containers', id);
    await failPoint('after project has removed a container');
  }
  await restoreNetworks(ctx, deps, rollback);
  await createContainers(ctx, deps, target, unchanged);
}

/**
 * Creates the saved containers that do not exist, with their volumes, and gives their images their tags.
 * @param unchanged the IDs of those to leave alone
 */
export async function createContainers(
  ctx: Ctx,
  deps: TaggingDeps,
  target: Pick<Manifest, 'containers' | 'deployment' | 'volumes'>,
  unchanged: ReadonlySet<string> = new Set(),
): Promise<void> {
  const { engine } = deps;
  for (const { name, spec, isMounted } of target.volumes)
    if (isMounted && (await engine.inspect(ctx, 'volumes', name)) === null)
      await engine.create(ctx, 'volumes', name, spec);
  // Also before the containers: if one of them fails, `compose up` must not find the newer images.
  await restoreReferences(ctx, deps, target);
  const newIds = new Map<string, string>();
  for (const container of target.containers.filter(({ id }) => !unchanged.has(id))) {
    const spec = withNewIds(container.spec, newIds);
    newIds.set(container.id, await restoreContainer(ctx, deps, { ...container, spec }));
  }
  // Each container has needed the tag for its own image.
  await restoreReferences(ctx, deps, target);
}

/** Returns the IDs of the containers that the update has left alone. They stay, with their logs and their own files. */
export function unchangedContainers({ target, kept }: Rollback): ReadonlySet<string> {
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
      networksOf(spec).every((key) => isSameNetwork(key) && networksOf(now.spec).includes(key)) &&
      !containersOf(spec).some((other) => replaced.has(other));
    (isSame ? unchanged : replaced).add(id);
  }
  return unchanged;
}

/** True if Compose has created the network for this project. */
export function isOwnNetwork(project: string, { spec }: SavedNetwork): boolean {
  return labelsOf(spec)[PROJECT_LABEL] === project;
}

async function restoreNetworks(ctx: Ctx, deps: ProjectDeps, { target, kept }: Rollback): Promise<void> {
  const hashOf = ({ spec }: SavedNetwork) => labelsOf(spec)[HASH_LABEL];
  for (const network of kept.networks.filter((one) => isOwnNetwork(kept.project, one))) {
    if (target.networks.some((one) => one.name === network.name && hashOf(one) === hashOf(network))) continue;
    await removeIfUnused(ctx, deps, network.id);
  }
  await createNetworks(ctx, deps, target.networks);
}

/** Removes a network, unless a container of another project, such as a proxy, has joined it. */
export async function removeIfUnused(ctx: Ctx, { engine }: EngineDeps, network: string): Promise<void> {
  const inspected = await engine.inspect(ctx, 'networks', network);
  if (inspected && Object.keys(inspected.Containers).length === 0)
    await engine.remove(ctx, 'networks', inspected.Id);
}

/**
 * Creates the saved networks that do not exist. Afterwards each name means one network.
 * @throws `conflict` if containers use several networks with one name
 */
export async function createNetworks(
  ctx: Ctx,
  deps: EngineDeps,
  networks: readonly SavedNetwork[],
): Promise<void> {
  for (const network of networks) {
    const isNew = await changeShared(ctx, deps.engine, `network ${network.name}`, async () => {
      const isMissing = !(await hasNetwork(ctx, deps, network));
      if (isMissing) await createNetwork(ctx, deps, network);
      // Engines before version 25 also create it for a user, or for a host that moves a project here, at the same time.
      await removeDuplicates(ctx, deps, network);
      return isMissing;
    });
    if (isNew) await failPoint('after project has created a network');
  }
}

async function hasNetwork(ctx: Ctx, { engine }: EngineDeps, { name }: SavedNetwork): Promise<boolean> {
  return (await engine.inspect(ctx, 'networks', name)) !== null;
}

async function createNetwork(ctx: Ctx, deps: EngineDeps, network: SavedNetwork): Promise<void> {
  const { engine } = deps;
  const { name } = network;
  const spec = { ...network.spec, CheckDuplicate: true };
  try {
    await engine.create(ctx, 'networks', name, spec);
  } catch (reason) {
    if (!hasCode(reason, 'conflict', 'internal')) throw reason;
    if (await hasNetwork(ctx, deps, network)) return;
    // The engine does not show who chose the subnet. If the engine did, it may have given it to another network since.
    await engine.create(ctx, 'networks', name, { ...spec, IPAM: { ...spec.IPAM, Config: [] } });
  }
}

/**
 * Leaves one network with this name, because the engine starts no container in a network whose name is ambiguous.
 * @throws `conflict` if containers use several of them
 */
export async function removeDuplicates(
  ctx: Ctx,
  { engine }: EngineDeps,
  { name }: SavedNetwork,
): Promise<void> {
  const [, ...duplicates] = await engine.networksNamed(ctx, name);
  if (duplicates.some(({ isUsed }) => isUsed))
    throw new AppError('conflict', `the host ${ambiguousNetworkText(name)}`);
  for (const { id } of duplicates) await engine.remove(ctx, 'networks', id);
}

/** Says that the plugin cannot remove the duplicates of a network. The text follows "host NAME ". */
export function ambiguousNetworkText(name: string): string {
  return `has containers in several networks with the name ${name}: connect them to one of these ("docker network ls" shows the IDs), and disconnect them from the others`;
}

/** The container gets the reference, which users and Compose expect, unless another project takes the tag at that moment. */
async function createFromImage(
  ctx: Ctx,
  deps: TaggingDeps,
  { name, spec, image }: SavedContainer,
): Promise<void> {
  const { engine } = deps;
  await engine.create(ctx, 'containers', name, { ...spec, Image: await restoreReference(ctx, deps, image) });
  const created = await engine.inspect(ctx, 'containers', name);
  if (created === null || created.Image === image.id) return;
  await engine.remove(ctx, 'containers', created.Id);
  await engine.create(ctx, 'containers', name, { ...spec, Image: image.id });
}

/** Creates a saved container unless it exists, and returns its ID. */
export async function restoreContainer(
  ctx: Ctx,
  deps: TaggingDeps,
  container: SavedContainer,
): Promise<string> {
  const { engine } = deps;
  const { name, spec } = container;
  const endpoints = Object.entries(endpointsOf(spec));
  if ((await engine.inspect(ctx, 'containers', name)) === null) {
    // Engines before version 25 take one network in this request.
    const first = endpoints.filter(([network]) => network === spec.HostConfig?.NetworkMode);
    const NetworkingConfig = { EndpointsConfig: Object.fromEntries(first) };
    await createFromImage(ctx, deps, { ...container, spec: { ...spec, NetworkingConfig } });
    await failPoint('after project has created a container');
  }
  const created = await engine.inspect(ctx, 'containers', name);
  const connected = created?.NetworkSettings.Networks ?? {};
  for (const [network, endpoint] of endpoints)
    if (!(network in connected)) await engine.connect(ctx, network, name, endpoint);
  for (const { path, base64 } of container.copiedFiles)
    await engine.writeFile(ctx, name, path, Buffer.from(base64, 'base64'));
  return created?.Id ?? '';
}

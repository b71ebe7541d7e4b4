/**
 * Creates saved networks and containers again. Each function observes what is left to do, so it can be
 * repeated.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import type { DockerClient } from './client.js';
import { endpointsOf } from './container-spec.js';
import { type SavedContainer, type SavedImage, type SavedNetwork, specByImageId } from './saved-container.js';
import { type ContainerSpec, type Image, imageShape } from './shapes.js';
import { changeShared } from './shared-objects.js';

interface EngineDeps {
  readonly engine: DockerClient;
}

/** Returns true if the image `tagged` must keep a tag although the image `wanting` needs it. */
export type IsTagKept = (tagged: Image, wanting: Image, reference: string) => boolean;

/** The engine, and which images keep their tags. By default, none does. */
export interface TaggingDeps extends EngineDeps {
  readonly isTagKept?: IsTagKept;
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
    // A worker can neither see nor create the networks of its Swarm.
    if (network.spec.Driver === 'overlay' && (await deps.engine.info(ctx)).swarm?.isManager === false)
      continue;
    const isNew = await changeShared(ctx, deps.engine, `network ${network.name}`, async () => {
      const isMissing = !(await hasNetwork(ctx, deps, network));
      if (isMissing) await createNetwork(ctx, deps, network);
      // A user, or a host that moves a project here, may create it at the same time. Engines before version
      // 25 then have two networks with this name.
      await removeDuplicates(ctx, deps, network);
      return isMissing;
    });
    if (isNew) await failPoint('after a network was recreated');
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
    // Retry without the subnet. The engine does not show who chose it, and may have given an automatic subnet
    // to another network since.
    await engine.create(ctx, 'networks', name, { ...spec, IPAM: { ...spec.IPAM, Config: [] } });
  }
}

/**
 * Leaves one network with this name, because the engine starts no container in a network whose name is
 * ambiguous.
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

/**
 * Creates the container with the image reference that users and Compose expect. Uses the image ID if another
 * project takes the tag at that moment.
 */
async function createFromImage(ctx: Ctx, deps: TaggingDeps, container: SavedContainer): Promise<void> {
  const { engine } = deps;
  const { name, spec, image } = container;
  const Image = await restoreReference(ctx, deps, image);
  const byId = specByImageId(container);
  await engine.create(ctx, 'containers', name, Image === image.id ? byId : { ...spec, Image });
  const created = await engine.inspect(ctx, 'containers', name);
  if (created === null || created.Image === image.id) return;
  await engine.remove(ctx, 'containers', created.Id);
  await engine.create(ctx, 'containers', name, byId);
}

/** Returns the request in which each mount of an image gets the saved one. */
async function withMountedImages(
  ctx: Ctx,
  deps: TaggingDeps,
  { mountedImages, spec }: SavedContainer,
): Promise<ContainerSpec> {
  if (mountedImages === undefined) return spec;
  const sources = new Map<string, string>();
  for (const image of mountedImages) sources.set(image.reference, await restoreReference(ctx, deps, image));
  const Mounts = spec.HostConfig?.Mounts?.map((mount) =>
    mount.Type === 'image' ? { ...mount, Source: sources.get(mount.Source ?? '') ?? mount.Source } : mount,
  );
  return { ...spec, HostConfig: { ...spec.HostConfig, Mounts } };
}

/**
 * A saved container names the volumes of `--volumes-from` too, because its inspection shows them like
 * anonymous ones. Such a mount would replace the inherited one, and lose its subpath.
 */
async function withoutInheritedMounts(
  ctx: Ctx,
  { engine }: EngineDeps,
  spec: ContainerSpec,
): Promise<ContainerSpec> {
  let Mounts = spec.HostConfig?.Mounts ?? [];
  const donors = spec.HostConfig?.VolumesFrom ?? [];
  for (const [donor = '', mode] of donors.map((text) => text.split(':')))
    for (const { Destination, Name, RW } of (await engine.inspect(ctx, 'containers', donor))?.Mounts ?? []) {
      const inherited = { Type: 'volume', Source: Name, Target: Destination, ReadOnly: !RW || mode === 'ro' };
      Mounts = Mounts.filter((mount) => !isDeepStrictEqual(mount, inherited));
    }
  return donors.length === 0 ? spec : { ...spec, HostConfig: { ...spec.HostConfig, Mounts } };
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
    // Engines before version 25 take one network in this request. Later ones take a MAC address only here.
    const first = endpoints.filter(
      ([network, endpoint]) => network === spec.HostConfig?.NetworkMode || 'MacAddress' in endpoint,
    );
    const NetworkingConfig = { EndpointsConfig: Object.fromEntries(first) };
    const mounting = await withoutInheritedMounts(ctx, deps, await withMountedImages(ctx, deps, container));
    await createFromImage(ctx, deps, { ...container, spec: { ...mounting, NetworkingConfig } });
    await failPoint('after a container was recreated');
  }
  const created = await engine.inspect(ctx, 'containers', name);
  if (created === null)
    throw new AppError('conflict', `container ${name} was removed right after its creation`);
  const connected = created.NetworkSettings.Networks;
  for (const [network, endpoint] of endpoints)
    if (!(network in connected)) await engine.connect(ctx, network, name, endpoint);
  for (const { path, base64 } of container.copiedFiles)
    await engine.writeFile(ctx, name, path, Buffer.from(base64, 'base64'));
  return created.Id;
}

/**
 * Points the reference at the saved image again. Returns the reference. Returns the ID if a digest no longer
 * finds the image, or if another image must keep the tag.
 */
export function restoreReference(
  ctx: Ctx,
  deps: TaggingDeps,
  { id, reference }: SavedImage,
): Promise<string> {
  const { engine, isTagKept } = deps;
  return changeShared(ctx, engine, `tag ${reference}`, async () => {
    const current = await engine.inspect(ctx, 'images', reference);
    if (current?.Id === id) return reference;
    if (reference.includes('@') || reference.startsWith('sha256:')) return id;
    if (current && isTagKept) {
      // An image that is gone counts as older than any other.
      const wanting = (await engine.inspect(ctx, 'images', id)) ?? imageShape.parse({});
      if (isTagKept(current, wanting, reference)) return id;
    }
    await engine.tag(ctx, id, reference);
    return reference;
  });
}

/** Reads the containers, networks and volumes of a Compose project from the engine of this host. */
import type { Ctx } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import { inspectMembers } from '../../docker/compose-objects.js';
import { isTransient, networksOf } from '../../docker/container-spec.js';
import type { Container, Image, Mount, Volume } from '../../docker/shapes.js';
import { labelsOf, PROJECT_LABEL } from '../../docker/container-labels.js';
import { AppError } from '../../errors.js';
import type { PathMount } from '../../volumes/paths/list.js';
import type { Core } from '../core.js';
import { UPDATE_MS } from './updates/rule.js';
import type { Deployment } from './model/deployment.js';
import type { ProjectObjects, SavedVolume } from './model/definition.js';
import {
  imagesUsedBy,
  inDependencyOrder,
  isRunning,
  observeNetwork,
  saveContainer,
  type SavedContainer,
  type SavedImage,
  withKnownDigest,
} from '../../docker/saved-container.js';

/** Names of volumes that belong to a project if they exist, even if no container or label refers to them. */
export interface MoreVolumes {
  /** Those in its Compose files. */
  readonly declared?: readonly string[];
  /** Those of a snapshot. They always count as the project's own. */
  readonly required?: readonly string[];
}

/** Observes the containers, networks and volumes of a project. */
export async function observeProject(
  ctx: Ctx,
  core: Core,
  project: string,
  more: MoreVolumes = {},
): Promise<ProjectObjects> {
  return observeObjects(
    ctx,
    core,
    { project, members: await inspectMembers(ctx, core.engine, project) },
    more,
  );
}

/** Like `observeProject`, for containers that the caller has inspected. */
export async function observeObjects(
  ctx: Ctx,
  core: Core,
  { project, members }: { readonly project: string; readonly members: readonly Container[] },
  { declared = [], required = [] }: MoreVolumes = {},
): Promise<ProjectObjects> {
  const { engine } = core;
  const containers = inDependencyOrder(members.map(saveContainer));
  const networkNames = new Set(containers.flatMap(({ spec }) => networksOf(spec)));
  const endpoints = new Map(
    members.filter(isRunning).flatMap(({ NetworkSettings }) => Object.entries(NetworkSettings.Networks)),
  );
  const networks = await Promise.all(
    [...networkNames].map((name) => observeNetwork(ctx, core, name, endpoints.get(name)?.NetworkID ?? '')),
  );
  const mounts = members.flatMap(({ Mounts }) => Mounts);
  const mounted = mounts.map((mount) => volumeOf(core, mount));
  const labeled = await engine.list(ctx, 'volumes', projectFilter(project));
  const atPaths = core.pathMounts.all().flatMap((one) => (one.project === project ? one.volume : []));
  const volumeNames = new Set([
    ...mounted,
    ...atPaths,
    ...labeled.map(({ Name }) => Name),
    ...declared,
    ...required,
  ]);
  volumeNames.delete('');
  const unlabeled = atPaths.length > 0 ? await engine.list(ctx, 'volumes', { name: atPaths }) : [];
  const own = await ownAmong(ctx, core, [
    ...labeled,
    ...unlabeled.filter(({ Name }) => atPaths.includes(Name)),
  ]);
  const volumes = await Promise.all(
    [...volumeNames]
      .toSorted()
      .map((name) => observeVolume(ctx, core, name, mounted.includes(name), own.get(name))),
  );
  return {
    containers,
    // A container can name one network by its ID and by its name.
    networks: [...new Map(networks.flat().map((network) => [network.id, network])).values()],
    volumes: volumes
      .flat()
      .map((one) =>
        !required.includes(one.name) && isBorrowed(core, project, one, mounts) ? { ...one, id: null } : one,
      ),
  };
}

/**
 * True for a volume of another project, and for an external one that the project only reads. A rollback must
 * leave their data alone.
 */
function isBorrowed(
  core: Core,
  project: string,
  { name, spec }: SavedVolume,
  mounts: readonly Mount[],
): boolean {
  const owner = pathMountOf(core, name)?.project ?? labelsOf(spec)[PROJECT_LABEL];
  if (owner !== undefined) return owner !== project;
  const own = mounts.filter(({ Name }) => Name === name);
  return own.length > 0 && own.every(({ RW }) => !RW);
}

/** Returns the name of the volume that a mount gives to its container; empty if there is none. */
function volumeOf({ engine }: Core, { Name, Source, Type }: Mount): string {
  return Type === 'bind' ? (engine.pathMounts.at(Source)?.volume ?? '') : Name;
}

function pathMountOf({ pathMounts }: Core, name: string): PathMount | undefined {
  return pathMounts.all().find(({ volume }) => volume === name);
}

/**
 * Returns the listed volumes of this plugin, by name. The plugin can be installed under any name, so one of
 * them is inspected to learn it. Inspecting all is slow: for each, the engine calls the plugin four times.
 */
async function ownAmong(ctx: Ctx, core: Core, listed: readonly Volume[]): Promise<Map<string, Volume>> {
  const sample = listed.find(({ Driver, Name }) => Driver !== 'local' && core.records.readableVolume(Name));
  const inspected = sample ? await core.engine.inspect(ctx, 'volumes', sample.Name) : null;
  const isOwn = inspected !== null && inspected.Status.id === core.records.readableVolume(inspected.Name)?.id;
  const own = listed.filter(({ Driver }) => isOwn && Driver === inspected.Driver);
  return new Map(own.map((volume) => [volume.Name, volume]));
}

/** @param listed what `ownAmong` has found */
async function observeVolume(
  ctx: Ctx,
  core: Core,
  name: string,
  isMounted: boolean,
  listed: Volume | undefined,
): Promise<SavedVolume[]> {
  const mount = pathMountOf(core, name);
  const describe = ({ Driver, Labels, Options }: Volume, id: string | null): SavedVolume[] => [
    {
      name,
      id,
      isMounted,
      ...(mount && { path: mount.named }),
      spec: { Driver, DriverOpts: Options, Labels },
    },
  ];
  // Only an inspection waits for a volume that is being created or removed.
  const ready = listed && (await core.records.fetch(ctx, name));
  if (listed && ready?.status === 'ready') return describe(listed, ready.id);

  const inspected = await core.engine.inspect(ctx, 'volumes', name);
  if (inspected === null) return [];
  // A volume of another driver can have the name of one of this plugin.
  const record = inspected.Driver === 'local' ? null : await core.records.fetch(ctx, name);
  return describe(inspected, inspected.Status.id === record?.id ? record.id : null);
}

/**
 * Describes an inspected image. It takes only a digest of the reference's repository, because the plugin's
 * own tags can have one too.
 */
export function savedImageOf(reference: string, { Id: id, RepoDigests }: Image): SavedImage {
  const digest = RepoDigests.find((one) => repositoryOf(one) === repositoryOf(reference));
  return digest === undefined ? { reference, id } : { reference, id, digest };
}

/**
 * Describes the images of containers. One that a prune has deleted keeps its digest from `known`, because
 * only that brings it back.
 */
export function observeImages(
  ctx: Ctx,
  { engine }: Pick<Core, 'engine'>,
  containers: readonly SavedContainer[],
  known: readonly SavedImage[],
): Promise<SavedImage[]> {
  const images = containers.flatMap(imagesUsedBy);
  const used = new Map(images.map((image) => [`${image.reference} ${image.id}`, image]));
  return Promise.all(
    Array.from(used.values(), async (image) => {
      const inspected = await engine.inspect(ctx, 'images', image.id);
      return inspected ? savedImageOf(image.reference, inspected) : withKnownDigest(image, known);
    }),
  );
}

/** The engine leaves out the default registry. */
export function repositoryOf(reference: string): string {
  return reference
    .replace(/@.*/, '')
    .replace(/:[^/]*$/, '')
    .replace(/^(docker\.io\/)?(library\/)?/, '');
}

/** Adds the images that the references of a deployment mean now. */
export async function withImages(ctx: Ctx, { engine }: Core, onDisk: Deployment): Promise<Deployment> {
  const references = new Set(onDisk.services?.map(({ image }) => image));
  const images = await Promise.all(
    [...references].map(async (reference) => {
      const image = await engine.inspect(ctx, 'images', reference);
      return image === null ? [] : [savedImageOf(reference, image)];
    }),
  );
  return { ...onDisk, images: images.flat() };
}

/** @throws `in_use` if a container of the project is so new that its update may still be in progress */
export async function rejectIfJustUpdated(ctx: Ctx, { engine }: Core, project: string): Promise<void> {
  const listed = await engine.list(ctx, 'containers', projectFilter(project));
  if (listed.some((one) => !isTransient(one) && Math.abs(Date.now() - one.Created * 1000) < UPDATE_MS))
    throw new AppError('in_use', `project ${project} has just been updated`);
}

/** Reads the containers, networks and volumes of a Compose project from the engine of this host. */
import type { Ctx } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import { inspectMembers } from '../../docker/compose-objects.js';
import { isTransient, networksOf } from '../../docker/container-spec.js';
import type { Container, Image } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import type { Core } from '../core.js';
import { type MoreVolumes, observeVolumes } from './observed-volumes.js';
import { UPDATE_MS } from './updates/rule.js';
import type { Deployment } from './model/deployment.js';
import type { ProjectObjects } from './model/definition.js';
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
  more: MoreVolumes = {},
): Promise<ProjectObjects> {
  const containers = inDependencyOrder(members.map(saveContainer));
  const networkNames = new Set(containers.flatMap(({ spec }) => networksOf(spec)));
  const endpoints = new Map(
    members.filter(isRunning).flatMap(({ NetworkSettings }) => Object.entries(NetworkSettings.Networks)),
  );
  const networks = await Promise.all(
    [...networkNames].map((name) => observeNetwork(ctx, core, name, endpoints.get(name)?.NetworkID ?? '')),
  );
  return {
    containers,
    // A container can name one network by its ID and by its name.
    networks: [...new Map(networks.flat().map((network) => [network.id, network])).values()],
    volumes: await observeVolumes(ctx, core, { project, members }, more),
  };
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

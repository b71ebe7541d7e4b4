/** Prepares another host to create a project later, when this one may be lost. */
import { textIn } from '../../../docker/archives.js';
import type { Ctx } from '../../../context.js';
import { imagesUsedBy, type SavedImage } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition, ProjectObjects } from '../model/definition.js';
import type { ComposeFiles } from './compose-files.js';
import { type ImageIds, sendImages } from './images.js';
import { withoutAutomaticSubnets } from './subnets.js';

export interface Shipment {
  readonly project: string;
  /** The host that gets it. */
  readonly node: string;
  readonly objects: ProjectObjects;
  readonly compose: ComposeFiles;
  /** Returns the tag that keeps an image there. */
  readonly tagOf: (image: SavedImage) => string;
}

/** Copies and tags the images that the other host lacks, and returns the definition for that host. */
export async function sendProject(ctx: Ctx, deps: ProjectDeps, shipment: Shipment): Promise<Definition> {
  const { node, objects, project, tagOf } = shipment;
  const images = objects.containers.flatMap(imagesUsedBy);
  const ids = await sendImages(ctx, deps, { project, node, images, tagOf, reportProgress: () => undefined });
  const engine = deps.hosts.engineOf(node);
  for (const image of images) {
    const id = idThere(image, ids);
    if ((await engine.inspect(ctx, 'images', tagOf(image)))?.Id !== id)
      await engine.tag(ctx, id, tagOf(image));
  }
  return definitionOf(shipment, ids);
}

function idThere({ id, reference }: SavedImage, ids: ImageIds): string {
  const there = ids[id];
  if (there === undefined)
    throw new AppError('conflict', `the image ${reference} was removed during its copy`);
  return there;
}

async function definitionOf({ compose, objects, project }: Shipment, ids: ImageIds): Promise<Definition> {
  const containers = objects.containers.map((container) => {
    const { id, reference } = container.image;
    const there = idThere(container.image, ids);
    const isById = id.startsWith(reference) || id.startsWith(`sha256:${reference}`);
    const image = { id: there, reference: isById ? there : reference };
    const mountedImages = container.mountedImages?.map((one) => ({ ...one, id: idThere(one, ids) }));
    const copiedFiles = compose.copied.get(container.id) ?? [];
    // A stop or a start must not change the definition: the caller knows what runs.
    return { ...container, image, ...(mountedImages && { mountedImages }), wasRunning: false, copiedFiles };
  });
  const deployment = { source: compose.source, files: [], services: null, volumes: [], images: [] };
  const { networks, volumes } = objects;
  const texts = await Promise.all(compose.source.files.map((path) => textIn(compose.archives.get(path))));
  return withoutAutomaticSubnets({ project, containers, networks, volumes, deployment }, texts);
}

/** Gives another host the images of a project. It needs no registry, and changes no tag of that host. */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { builtAt, isSameImage } from '../../../docker/images.js';
import type { Image } from '../../../docker/shapes.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { RunningOperation } from '../../../operations/operation.js';
import { sentTagOf } from '../snapshots/kept-images.js';
import type { IsTagKept } from '../../../docker/creation.js';
import { imagesOf } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import { imagesUsedBy, type SavedImage } from '../../../docker/saved-container.js';
import type { ProjectDeps } from '../deps.js';

/**
 * The ID of an image on this host -> its ID on the other one. They differ if the engines store images in
 * different ways.
 */
export type ImageIds = Readonly<Record<string, string>>;

/** Asks for images on another host. */
export interface ImageDelivery extends Pick<RunningOperation<unknown>, 'reportProgress'> {
  readonly project: string;
  readonly node: string;
  readonly images: readonly SavedImage[];
  /** The tag that keeps a copy there. By default, one that `releaseSentImages` removes. */
  readonly tagOf?: (image: SavedImage) => string;
}

/** Something that names images. */
type WithImages = Pick<Manifest, 'containers' | 'deployment'>;

/** Copies the images that the other host lacks, and skips those that this host has lost. */
export async function sendImages(ctx: Ctx, deps: ProjectDeps, delivery: ImageDelivery): Promise<ImageIds> {
  const { project, node, tagOf = (image: SavedImage) => sentTagOf(project, image) } = delivery;
  const engine = deps.hosts.engineOf(node);
  const ids: Record<string, string> = {};
  const lacking: SavedImage[] = [];
  let [doneBytes, totalBytes] = [0, 0];
  for (const image of new Map(delivery.images.map((one) => [one.id, one])).values()) {
    const here = await deps.engine.inspect(ctx, 'images', image.id);
    if (here === null) continue;
    const there = await findImage(ctx, engine, [image.id, tagOf(image), image.reference], here);
    if (there !== null) ids[image.id] = there;
    else {
      lacking.push(image);
      totalBytes += here.Size;
    }
  }
  const onBytes = (bytes: number) => {
    doneBytes += bytes;
    delivery.reportProgress(doneBytes, Math.max(doneBytes, totalBytes));
  };
  for (const image of lacking) {
    const id = await deps.hosts.copyImage(ctx, { id: image.id, node, onBytes });
    // Without a tag, `docker image prune` would delete the image before its container exists.
    await engine.tag(ctx, id, tagOf(image));
    ids[image.id] = id;
    await failPoint('after project has sent an image');
  }
  return ids;
}

async function findImage(
  ctx: Ctx,
  engine: DockerClient,
  names: readonly string[],
  wanted: Image,
): Promise<string | null> {
  for (const name of names) {
    const found = await engine.inspect(ctx, 'images', name);
    if (found && isSameImage(found, wanted)) return found.Id;
  }
  return null;
}

/** Returns a definition or a manifest with the IDs that its images have on the other host. */
export function withImageIds<Described extends WithImages>(described: Described, ids: ImageIds): Described {
  return withImagesChanged(described, (image) => ({ ...image, id: ids[image.id] ?? image.id }));
}

/**
 * Spares each tag that names a different image on that engine, unless that image is older. Moving the tag
 * would downgrade the other projects there at their next `up`.
 */
export async function sparingNewerTags(
  ctx: Ctx,
  engine: DockerClient,
  described: WithImages,
): Promise<IsTagKept> {
  const images = [...described.containers.flatMap(imagesUsedBy), ...described.deployment.images];
  const spared: SavedImage[] = [];
  for (const image of images) {
    const tagged = await engine.inspect(ctx, 'images', image.reference);
    const own = await engine.inspect(ctx, 'images', image.id);
    if (tagged && own && keepsTag(tagged, own)) spared.push(image);
  }
  const own = imagesOf(described).map(({ id }) => id);
  return (tagged, incoming, reference) =>
    spared.some((one) => one.id === incoming.Id && one.reference === reference) ||
    // A tag can move to a newer image meanwhile, when several projects arrive at the same time.
    (!own.includes(tagged.Id) && keepsTag(tagged, incoming));
}

/** True if an image keeps its tag when another one arrives that had the same tag on its host. */
export function keepsTag(tagged: Image, incoming: Image): boolean {
  return !isSameImage(tagged, incoming) && builtAt(tagged) >= builtAt(incoming);
}

function withImagesChanged<Described extends WithImages>(
  described: Described,
  change: (image: SavedImage) => SavedImage,
): Described {
  const { containers, deployment } = described;
  return {
    ...described,
    containers: containers.map((one) => ({
      ...one,
      image: change(one.image),
      ...(one.mountedImages && { mountedImages: one.mountedImages.map(change) }),
    })),
    deployment: { ...deployment, images: deployment.images.map(change) },
  };
}

/**
 * Tags the images of project snapshots, so that `docker image prune` leaves them, and gives them their own
 * tags back.
 */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { hasCode } from '../../../errors.js';
import type { ProjectDeps } from '../deps.js';
import { type Definition, imagesOf } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import type { SavedImage } from '../../../docker/saved-container.js';
import { restoreReference, type TaggingDeps } from '../../../docker/creation.js';

/**
 * The images of snapshots. Of an image in use, `docker image prune --all` removes each tag but the last in
 * alphabetical order. With this name, the user's tag is the one that stays.
 */
const KEPT = '0.openebs/kept';
/** The images that another host has sent, until they have other tags. */
const SENT = 'openebs-sent';

/** The tags of one project in one repository. */
interface TagSet {
  readonly repository: string;
  readonly project: string;
}

/** A project name cannot contain a dot, so one project's prefix never matches the tags of another. */
function prefixOf({ repository, project }: TagSet): string {
  return `${repository}:${project}.`;
}

function tagOf(set: TagSet, { id }: SavedImage): string {
  return prefixOf(set) + id.replace('sha256:', '').slice(0, 12);
}

async function addTags(
  ctx: Ctx,
  engine: DockerClient,
  set: TagSet,
  images: readonly SavedImage[],
): Promise<void> {
  for (const image of new Map(images.map((one) => [one.id, one])).values()) {
    const found = await engine.inspect(ctx, 'images', image.id);
    // Each tag is an event, after which the registrator reads all containers of the image again.
    if (found && !found.RepoTags.includes(tagOf(set, image)))
      await engine.tag(ctx, image.id, tagOf(set, image));
  }
}

/** The engine then deletes images that have no other tag. */
async function removeOtherTags(
  ctx: Ctx,
  engine: DockerClient,
  set: TagSet,
  images: readonly SavedImage[],
): Promise<void> {
  const needed = images.map((image) => tagOf(set, image));
  const tags = (await engine.tagsOf(ctx, set.repository)).filter((tag) => tag.startsWith(prefixOf(set)));
  for (const tag of tags.filter((one) => !needed.includes(one)))
    await engine.remove(ctx, 'images', tag).catch((reason: unknown) => {
      // A container uses the image, and this is its last tag. The next call tries again.
      if (!hasCode(reason, 'conflict')) throw reason;
    });
}

/** Tags the images of a snapshot that still exist. The snapshots of a project share the tag of an image. */
export function keepImages(ctx: Ctx, deps: ProjectDeps, manifest: Definition): Promise<void> {
  return addTags(ctx, deps.engine, { repository: KEPT, project: manifest.project }, imagesOf(manifest));
}

/** Tags an image that the project is about to run. `releaseImages` removes that tag if it never does. */
export function keepImage(ctx: Ctx, engine: DockerClient, project: string, image: SavedImage): Promise<void> {
  return addTags(ctx, engine, { repository: KEPT, project }, [image]);
}

/** Removes the tags that no snapshot of the project needs, nor the one before its next update. */
export async function releaseImages(ctx: Ctx, deps: ProjectDeps, project: string): Promise<void> {
  const { store } = deps;
  // In this order, because an update saves its manifest before the definition changes.
  const isProtected = (await store.findState(project))?.protection !== undefined;
  const definition = isProtected ? await store.findDefinition(project) : null;
  const { manifests, damaged } = await store.list(project);
  if (damaged.length > 0) return;
  const needed = [
    ...manifests.filter(({ state }) => state !== 'removing'),
    ...(definition ? [definition] : []),
  ];
  await removeOtherTags(ctx, deps.engine, { repository: KEPT, project }, needed.flatMap(imagesOf));
}

/** Returns the tag that an image gets on the host to which it is sent. */
export function sentTagOf(project: string, image: SavedImage): string {
  return tagOf({ repository: SENT, project }, image);
}

/** Removes those tags, and with them the images that nothing else needs. */
export function releaseSentImages(ctx: Ctx, engine: DockerClient, project: string): Promise<void> {
  return removeOtherTags(ctx, engine, { repository: SENT, project }, []);
}

/** Gives the images of a snapshot that still exist their tags back. */
export async function restoreReferences(
  ctx: Ctx,
  deps: TaggingDeps,
  manifest: Pick<Manifest, 'containers' | 'deployment'>,
): Promise<void> {
  const byReference = new Map(imagesOf(manifest).map((image) => [image.reference, image]));
  for (const image of byReference.values())
    if (await deps.engine.inspect(ctx, 'images', image.id)) await restoreReference(ctx, deps, image);
}

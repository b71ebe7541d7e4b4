/** Tags the images of project snapshots, so that `docker image prune` leaves them, and gives them their own tags back. */
import type { Ctx } from '../context.js';
import { hasCode } from '../errors.js';
import { asText } from '../lib/json.js';
import type { ProjectDeps } from './deps.js';
import { imagesOf, type Manifest, type SavedImage } from './manifest.js';

type Deps = Pick<ProjectDeps, 'engine' | 'files'>;

const REPOSITORY = 'openebs-kept';

/** The name of a project has no dot, so no project's tags begin like those of another. */
function prefixOf(project: string): string {
  return `${REPOSITORY}:${project}.`;
}

function tagOf(project: string, { id }: SavedImage): string {
  return prefixOf(project) + id.replace('sha256:', '').slice(0, 12);
}

/** Tags the images of a snapshot that still exist. The snapshots of a project share the tag of an image. */
export async function keepImages(ctx: Ctx, { engine }: Deps, manifest: Manifest): Promise<void> {
  for (const image of imagesOf(manifest))
    if (await engine.inspect(ctx, 'images', image.id))
      await engine.tag(ctx, image.id, tagOf(manifest.project, image));
}

/** Removes the tags that no snapshot of the project needs. The engine then deletes images that have no other tag. */
export async function releaseImages(ctx: Ctx, { engine, files }: Deps, project: string): Promise<void> {
  const { manifests, damaged } = await files.list(project);
  if (damaged.length > 0) return;
  const needed = manifests
    .filter(({ state }) => state !== 'removing')
    .flatMap((manifest) => imagesOf(manifest).map((image) => tagOf(project, image)));
  const tags = (await engine.tagsOf(ctx, REPOSITORY)).filter((tag) => tag.startsWith(prefixOf(project)));
  for (const tag of tags.filter((one) => !needed.includes(one)))
    await engine.remove(ctx, 'images', tag).catch((reason: unknown) => {
      // A container uses the image, and this is its last tag. The next removal of a snapshot tries again.
      if (!hasCode(reason, 'conflict')) throw reason;
    });
}

/** Lets the reference of an image mean that image again. Returns the reference, or the ID if a digest no longer finds the image. */
export async function restoreReference(ctx: Ctx, { engine }: Deps, image: SavedImage): Promise<string> {
  const { id, reference } = image;
  const current = await engine.inspect(ctx, 'images', reference);
  if (asText(current?.['Id']) === id) return reference;
  if (reference.includes('@')) return id;
  await engine.tag(ctx, id, reference);
  return reference;
}

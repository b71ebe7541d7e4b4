/**
 * Takes back the pull or the build of an update that was not made. Otherwise the user's next `up` would bring
 * in an image that has failed, or that nobody has agreed to.
 *
 * INVARIANTS
 * - No name goes back while a container has the new image under it: its next `up` would start the older
 *   version on migrated data.
 * - It is a part of the lease, so it also happens after a kill of the command. After a reboot, the next
 *   update does it, because a name goes back to what the project runs.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { hasCode } from '../../errors.js';
import { otherUsersOfTag } from '../projects/front.js';
import type { CopyDeps } from './deps.js';
import { readVersions } from './update-checks.js';

export const pullShape = z.strictObject({
  project: z.string(),
  /** By reference: the ID that it had before; null if this host lacked the image. */
  images: z.record(z.string(), z.string().nullable()),
  /** The references whose images the next pull or build would fetch again. */
  fetched: z.array(z.string()).readonly(),
});
export type Pull = z.infer<typeof pullShape>;

/** Its place in the alphabet matters, as in projects/snapshots/kept-images.ts. */
const HELD = '0.openebs/held';

/** A project name cannot contain a dot. */
const prefixOf = (project: string) => `${HELD}:${project}.`;
const canMove = (reference: string) => !reference.includes('@') && !reference.startsWith('sha256:');

export class Pulls {
  readonly #deps: CopyDeps;
  /** By the ID of a lease. */
  readonly #open = new Map<string, Pull & { readonly isFinal: boolean }>();

  constructor(deps: CopyDeps) {
    this.#deps = deps;
  }

  /** Adds second tags: with the containerd image store, a pull deletes the image whose tag it takes. */
  async begin(ctx: Ctx, id: string, pull: Pull): Promise<void> {
    this.#open.set(id, { ...pull, isFinal: false });
    for (const [reference, image] of Object.entries(pull.images))
      if (image !== null && canMove(reference))
        await this.#deps.engine.tag(
          ctx,
          image,
          prefixOf(pull.project) + image.replace('sha256:', '').slice(0, 12),
        );
  }

  /** The project is about to get the new images, so their names stay. */
  keep(id: string, pull: Pull): void {
    this.#open.set(id, { ...pull, isFinal: true });
  }

  /** @param given for a command that may have outlived the former process */
  async end(ctx: Ctx, id: string, given?: Pull): Promise<void> {
    const { engine } = this.#deps;
    const pull = this.#open.get(id) ?? (given && { ...given, isFinal: false });
    if (pull === undefined) return;
    this.#open.delete(id);
    if (!pull.isFinal) await this.#takeBack(ctx, pull);
    for (const tag of (await engine.tagsOf(ctx, HELD)).filter((one) =>
      one.startsWith(prefixOf(pull.project)),
    ))
      await engine.remove(ctx, 'images', tag).catch((reason: unknown) => {
        // A container uses the image, and this is its last tag. The next update tries again.
        if (!hasCode(reason, 'conflict')) throw reason;
      });
  }

  async #takeBack(ctx: Ctx, pull: Pull): Promise<void> {
    const { engine } = this.#deps;
    // Another update may be about to start that image. If it does not, it takes the name back itself.
    const isNeeded = (reference: string) =>
      [...this.#open.values()].some(({ images }) => reference in images);
    for (const reference of Object.keys(pull.images).filter(canMove))
      for (const image of await this.#formerImagesOf(ctx, pull, reference))
        if ((await engine.inspect(ctx, 'images', image)) !== null && !isNeeded(reference)) {
          await engine.tag(ctx, image, reference);
          break;
        }
  }

  /** Returns the IDs to which a name may go back, the best first. */
  async #formerImagesOf(ctx: Ctx, { fetched, images, project }: Pull, reference: string): Promise<string[]> {
    const { engine, projects } = this.#deps;
    const versions = await readVersions(ctx, engine, project, [reference]);
    const [before = null, now] = [images[reference], versions.images[reference]];
    const own = versions.containers
      .filter((one) => one.reference === reference)
      .map(({ imageId }) => imageId);
    // An image that the user has made by hand would be lost.
    if (own.some((id) => id === now) || (now === before && !fetched.includes(reference))) return [];
    const neighbours = await projects.neighboursOf(ctx, project);
    const updated = neighbours.filter(({ image }) => image.id === now);
    return [
      ...own.slice(-1).filter((id) => otherUsersOfTag(neighbours, { id, reference }).length === 0),
      ...(before !== null && otherUsersOfTag(updated, { id: before, reference }).length === 0
        ? [before]
        : []),
    ];
  }
}

/** Finds the images of a project's backup that a registry can give back. That list is untrusted input. */
import type { SavedImage } from '../../../docker/saved-container.js';
import { type Definition, imageRepositoryOf, isBuiltByCompose } from '../../projects/front.js';

/** Its reference is a name that can move. That and its digest need no quotes in a shell. */
export type PublishedImage = SavedImage & { readonly digest: string };

const NAME = /^\w[\w.:/-]*$/;
const DIGEST = /^\w[\w.:/-]*@sha256:[0-9a-f]{64}$/;

export function publishedImagesOf(
  definition: Pick<Definition, 'containers' | 'deployment' | 'project'>,
): PublishedImage[] {
  return definition.deployment.images.flatMap(({ digest = '', id, reference }) => {
    // Otherwise a forged backup could give any image a name that other projects trust.
    const isOwnDigest = DIGEST.test(digest) && imageRepositoryOf(digest) === imageRepositoryOf(reference);
    // With the containerd image store, an image that was built has a digest too.
    const isPublished = NAME.test(reference) && isOwnDigest && !isBuiltByCompose(definition, reference);
    return isPublished ? { reference, id, digest } : [];
  });
}

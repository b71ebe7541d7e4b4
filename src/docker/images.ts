/** Compares images as engines inspect them. */
import { isDeepStrictEqual } from 'node:util';
import type { Image } from './shapes.js';

/**
 * True if two inspections describe the same image. The ID alone does not tell, because it depends on how the
 * engine stores images.
 */
export function isSameImage(one: Image, other: Image): boolean {
  return (
    one.Id === other.Id ||
    (one.Created === other.Created && isDeepStrictEqual(one.RootFS.Layers, other.RootFS.Layers))
  );
}

/** Returns when an image was built, in milliseconds since 1970; 0 if it does not say. */
export function builtAt(image: Image): number {
  return Date.parse(image.Created) || 0;
}

/** True if an engine with this architecture can run the image, or if one of the two is unknown. */
export function runsOn(image: Pick<Image, 'Architecture'>, architecture: string): boolean {
  return architecture === '' || [architecture, ''].includes(image.Architecture);
}

/** Compares images as engines inspect them. */
import { isDeepStrictEqual } from 'node:util';
import { asObject, asText, type JsonObject } from '../lib/json.js';

/** True if two inspections describe the same image. The ID alone does not tell, because it depends on how the engine stores images. */
export function isSameImage(one: JsonObject, other: JsonObject): boolean {
  const layersOf = (image: JsonObject) => asObject(image['RootFS'])['Layers'];
  return (
    one['Id'] === other['Id'] ||
    (one['Created'] === other['Created'] && isDeepStrictEqual(layersOf(one), layersOf(other)))
  );
}

/** Returns when an image was built, in milliseconds since 1970; 0 if it does not say. */
export function builtAt(image: JsonObject): number {
  return Date.parse(asText(image['Created'])) || 0;
}

/** True if an engine with this architecture can run the image, or if one of the two is unknown. */
export function runsOn(image: JsonObject, architecture: string): boolean {
  return architecture === '' || [architecture, ''].includes(asText(image['Architecture']));
}

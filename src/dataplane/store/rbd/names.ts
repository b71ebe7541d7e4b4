/** The names of RBD images. */

/** Returns the name of the image that has the data of a volume. */
export function imageOf(volumeId: string): string {
  return `openebs-${volumeId}`;
}

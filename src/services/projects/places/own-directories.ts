/**
 * The directory of a project, and the git checkout around it, have files that nothing mounts: `.git`,
 * scripts, notes. This turns the last measurement of them (measurement.ts) into places. Pure functions.
 */
import { isWithin } from '../../../lib/paths.js';
import type { Place } from '../model/place.js';
import type { OwnDirectories, Protection } from '../model/state.js';

type Found = Omit<Place, 'isLeftOut' | 'stopsForBackup'>;

/** Returns the path of the host at which a place has files that are not the business of a directory above. */
export function dataPathOf({ key, kind }: Pick<Place, 'key' | 'kind'>): string | null {
  return key.startsWith('/') && ['volume', 'directory', 'project files'].includes(kind) ? key : null;
}

/** True if another place has this path, or a directory above it. */
export function isInPlace(places: readonly Pick<Place, 'key' | 'kind'>[], file: string): boolean {
  return places.some((place) => isWithin(file, dataPathOf(place) ?? ''));
}

/**
 * Returns the directories, what they leave out, and each path in them for which the user has an answer.
 * @param others the places that follow from the definition
 */
export function placesOfOwnDirectories(
  { paths, unsaved }: OwnDirectories,
  { excluded, kept }: Pick<Protection, 'excluded' | 'kept'>,
  others: readonly Found[],
): Found[] {
  const answered = [...kept, ...excluded].filter(
    (key) =>
      [...paths, ...unsaved.map(({ path }) => path)].some((one) => isWithin(key, one)) &&
      !others.some((one) => one.key === key),
  );
  const saved = [...new Set([...paths, ...answered])];
  return [
    ...saved.map((source): Found => ({ ...unmounted(source), kind: 'project files' })),
    ...unsaved
      .filter(({ path }) => !saved.includes(path))
      .map(({ path, reason }): Found => ({ ...unmounted(path), kind: 'unsaved files', reason })),
  ].filter(({ source }) => !isInPlace(others, source));
}

function unmounted(source: string): Omit<Found, 'kind'> {
  return { source, key: source, mounts: [], isUnused: true };
}

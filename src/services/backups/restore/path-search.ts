/** Finds the place of a project that has a path, in any of the forms that users know it by. Pure. */
import { posix } from 'node:path';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { few, quote } from '../../../lib/text.js';
import { mountPathOf } from '../../projects/front.js';
import type { SavedPlace } from '../format.js';

/** A place, and a path in its backup. */
export interface FoundPath {
  readonly place: SavedPlace;
  /** Begins with `/`. */
  readonly path: string;
}

export interface PathQuery {
  /** As the user has typed it. */
  readonly typed: string;
  /** Where a relative path can begin: the user's working directory, and that of the project. */
  readonly directories: readonly string[];
}

/** Returns the name of the backups of a place; undefined if it has none. */
export function backupNameIn({ backup, isLeftOut, kind, source }: SavedPlace): string | undefined {
  return isLeftOut ? undefined : (backup ?? (kind === 'volume' ? source : undefined));
}

/** Returns the form that names only this place: its path on the host, or else its volume. */
export function ownPathOf(place: SavedPlace): string {
  return mountPathOf(place) ?? place.source;
}

/**
 * Takes a path on the host, a path in a container with or without `SERVICE:`, or `VOLUME/PATH`. Of nested
 * mounts, the innermost one has the file.
 * @throws `not_found` with the paths that there are; `invalid_argument` if several places fit
 */
export function findPath(places: readonly SavedPlace[], { directories, typed }: PathQuery): FoundPath {
  const onHost = directories.map((directory) => posix.resolve(directory, typed));
  const asTyped = [posix.normalize(typed)];
  // Each relative path could be in the project's own directory, also `SERVICE:PATH`. So that comes last.
  const isOwn = ({ kind, source }: SavedPlace) =>
    kind === 'project files' && isWithin(directories.at(-1) ?? '/', source);
  const matchesOf = (paths: readonly string[], rootsOf: (place: SavedPlace) => string[]) =>
    places.flatMap((place) =>
      rootsOf(place).flatMap((root) =>
        paths
          .filter((path) => `${path}/`.startsWith(`${root}/`))
          .map((path) => ({ place, path: posix.resolve('/', path.slice(root.length + 1)), root })),
      ),
    );
  const matches =
    [
      ...onHost.map((path) => matchesOf([path], (place) => (isOwn(place) ? [] : [ownPathOf(place)]))),
      matchesOf(asTyped, ({ mounts, source }) => [
        source,
        ...mounts.flatMap(({ service, target }) => [target, `${service}:${target}`]),
      ]),
      ...onHost.map((path) => matchesOf([path], (place) => [ownPathOf(place)])),
    ].find((some) => some.length > 0) ?? [];
  const longest = Math.max(...matches.map(({ root }) => root.length));
  const [found, ...others] = matches.filter(({ root }) => root.length === longest);
  if (found === undefined)
    throw new AppError(
      'not_found',
      `the backup has no ${quote(typed, 200)}: its data is in ${few(places.map(ownPathOf), 10) || 'no place'}. ` +
        '"docker openebs backup browse" also lists its Compose files',
    );
  const rivals = others.filter(({ place }) => place !== found.place);
  if (rivals.length === 0) return { place: found.place, path: found.path };
  const choices = [found, ...rivals].map(({ path, place }) => posix.join(ownPathOf(place), path));
  throw new AppError(
    'invalid_argument',
    `several containers have ${quote(typed, 200)}: use one of ${few(choices)}`,
  );
}

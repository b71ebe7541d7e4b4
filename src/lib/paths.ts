import path from 'node:path';

/** Finds an empty name, `.` or `..` in a path that ends with a slash. */
const NOT_NORMAL = /\/\/|(^|\/)\.\.?\//;

/** True if `inner` is the directory `outer`, or is below it. */
export function isWithin(inner: string, outer: string): boolean {
  return outer !== '' && asDirectory(inner).startsWith(asDirectory(outer));
}

/** Callers compare each mount with each other path, and `normalize` would take most of their time. */
function asDirectory(file: string): string {
  const directory = `${file}/`;
  return NOT_NORMAL.test(directory) ? path.normalize(directory) : directory;
}

/**
 * Like `path.join`, for the paths that each check of a volume builds. They are nearly always normal, and
 * `path.join` takes as long to find that out as the disk needs to answer.
 */
export function joinPaths(directory: string, below: string): string {
  const joined = below.startsWith('/') ? directory + below : `${directory}/${below}`;
  return directory === '' || NOT_NORMAL.test(`${joined}/`) ? path.join(directory, below) : joined;
}

/** Escapes a path for the patterns of restic and `find`. */
export function literalPattern(file: string): string {
  return file.replaceAll(/[\\[\]*?]/g, '\\$&');
}

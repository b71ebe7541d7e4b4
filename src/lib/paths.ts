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

/** Escapes a path for the patterns of restic and `find`. */
export function literalPattern(file: string): string {
  return file.replaceAll(/[\\[\]*?]/g, '\\$&');
}

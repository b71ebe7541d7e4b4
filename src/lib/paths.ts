import path from 'node:path';

/** True if `inner` is the directory `outer`, or is below it. */
export function isWithin(inner: string, outer: string): boolean {
  return outer !== '' && path.join(inner, '/').startsWith(path.join(outer, '/'));
}

/** Escapes a path for the patterns of restic and `find`. */
export function literalPattern(file: string): string {
  return file.replaceAll(/[\\[\]*?]/g, '\\$&');
}

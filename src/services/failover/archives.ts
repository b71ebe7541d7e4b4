/** Compares the tar archives of the files that go to a standby. */
import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { readFilesAndLinks } from '../../lib/tar.js';

/** Returns a hash of the names, contents and links in an archive. Times, owners and modes differ between hosts, so they do not count. */
export function digestOf(archive: Buffer): string {
  return createHash('sha256')
    .update(JSON.stringify(readFilesAndLinks(archive, 'latin1')))
    .digest('hex');
}

/** Lists the regular files and the links in an archive. */
export function namesIn(archive: Buffer): string[] {
  return readFilesAndLinks(archive).map(({ name }) => name);
}

/** True if the whole has each file and link of the part, with the same content. */
export function isPartOf(part: Buffer, whole: Buffer): boolean {
  const all = readFilesAndLinks(whole, 'latin1');
  return readFilesAndLinks(part, 'latin1').every((entry) => all.some((one) => isDeepStrictEqual(one, entry)));
}

/**
 * True if a takeover may write over what this host has: the project has left it here, nobody has changed it since, and no file of it
 * would remain. The engine can write files, but not delete them.
 * @param former the digest from the time when the project ran here
 * @param names the files of the newer version
 */
export function isReplaceable(
  present: Buffer,
  former: string | undefined,
  names: readonly string[],
): boolean {
  return digestOf(present) === former && namesIn(present).every((name) => names.includes(name));
}

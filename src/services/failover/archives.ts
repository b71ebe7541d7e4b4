/** Compares the tar archives of the files that go to a standby. */
import { isDeepStrictEqual } from 'node:util';
import { readFilesAndLinks } from '../../docker/tar.js';
import { digestOf, namesIn } from '../../docker/archives.js';

/** True if the whole has each file and link of the part, with the same content. */
export async function isArchiveSubset(part: Buffer, whole: Buffer): Promise<boolean> {
  const all = await readFilesAndLinks(whole, 'latin1');
  const entries = await readFilesAndLinks(part, 'latin1');
  return entries.every((entry) => all.some((one) => isDeepStrictEqual(one, entry)));
}

/**
 * True if a takeover may overwrite this host's files: the project left them here, nobody has changed them
 * since, and the new version replaces each of them. The engine can write files, but cannot delete them.
 * @param former the digest from the time when the project ran here
 * @param names the files of the newer version
 */
export async function isReplaceable(
  present: Buffer,
  former: string | undefined,
  names: readonly string[],
): Promise<boolean> {
  return (
    (await digestOf(present)) === former && (await namesIn(present)).every((name) => names.includes(name))
  );
}

/** Reads the tar archives of the files that go to another host. */
import { createHash } from 'node:crypto';
import { readFilesAndLinks, readTar } from './tar.js';

/**
 * Returns a hash of the names, contents and links in an archive. Times, owners and modes differ between
 * hosts, so they do not count.
 */
export async function digestOf(archive: Buffer): Promise<string> {
  return createHash('sha256')
    .update(JSON.stringify(await readFilesAndLinks(archive, 'latin1')))
    .digest('hex');
}

/** Lists the regular files and the links in an archive. */
export async function namesIn(archive: Buffer): Promise<string[]> {
  return (await readFilesAndLinks(archive)).map(({ name }) => name);
}

/** Returns the content of the first regular file in an archive. */
export async function textIn(archive: Buffer | undefined): Promise<string | undefined> {
  return archive && (await readTar(archive))[0]?.content;
}

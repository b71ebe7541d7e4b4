/** A socket leads to the server of the original, even through a read-only mount. */
import { opendir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { openPath, pathIn } from '../../../dataplane/user-files/open-path.js';
import { unlessMissing } from '../../../lib/files.js';
import type { CopyDeps } from '../deps.js';

/** A copy must not wait for a walk through a media library. Sockets are near the top. */
const MAX_ENTRIES = 10_000;

/**
 * Returns the path of a socket or a pipe in a directory; null if its upper levels have none.
 * @param skipped directories, relative to it
 */
export function findSocket(
  ctx: Ctx,
  { userDisk }: CopyDeps,
  top: string,
  skipped: readonly string[],
): Promise<string | null> {
  return userDisk.access(ctx, 'read', top, async (rules, advance) => {
    await using opened = await openPath(top, rules);
    if (!opened.found?.stats.isDirectory()) return null;
    const directories = [''];
    let left = MAX_ENTRIES;
    for (const directory of directories)
      for await (const entry of (await unlessMissing(opendir(pathIn(opened.found.handle, directory)))) ??
        []) {
        advance();
        const name = path.join(directory, entry.name);
        if (entry.isSocket() || entry.isFIFO()) return path.join(top, name);
        if (entry.isDirectory() && !skipped.includes(name)) directories.push(name);
        left -= 1;
        if (left === 0) return null;
      }
    return null;
  });
}

/**
 * Finds files that users have put among those of a replica. A move would not transfer them, and would delete
 * them with the old data.
 */
import { lstat, readdir } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';
import { SNAPSHOT_NAME } from '../../../lib/snapshot-names.js';
import { few } from '../../../lib/text.js';
import type { HostPaths } from '../../host-paths.js';
import type { ReplicaKey } from '../pool.js';
import { isBackingFile } from './identity.js';
import { backingDirectory, snapshotsDirectory } from './layout.js';
import { readFromPool } from './pool-directory.js';

/** The plugin and the target keep only small notes beside the backing file. */
const MAX_NOTE_BYTES = 2 ** 20;

/**
 * Checks that a replica has no copy of its data or of a snapshot under a name that the pool does not know.
 * @throws `conflict`
 */
export async function rejectForeignFiles(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  const found = await readFromPool(replica.pool, async () => [
    ...(await besideData(paths, backingDirectory(paths, replica))),
    ...(await besideSnapshots(paths, snapshotsDirectory(paths, replica))),
  ]);
  if (found.length === 0) return;
  const text = `a move would delete files that are not part of the volume: ${few(found)}. Put them elsewhere, and repeat the command`;
  throw new AppError('conflict', text);
}

async function besideData(paths: HostPaths, directory: string): Promise<string[]> {
  const found: string[] = [];
  for (const name of await readdir(paths.view(directory))) {
    const file = path.join(directory, name);
    const stats = isBackingFile(name) ? null : await unlessMissing(lstat(paths.view(file)));
    if (stats?.isFile() === true && stats.size > MAX_NOTE_BYTES) found.push(file);
  }
  return found;
}

async function besideSnapshots(paths: HostPaths, directory: string): Promise<string[]> {
  const entries = (await unlessMissing(readdir(paths.view(directory), { withFileTypes: true }))) ?? [];
  return entries
    .filter((entry) => !entry.isDirectory() || !SNAPSHOT_NAME.test(entry.name))
    .map(({ name }) => path.join(directory, name));
}

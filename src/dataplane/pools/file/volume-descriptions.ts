/**
 * The descriptions of a file pool: `POOL/volume-ID.json`. They lie outside of the directory of the replica,
 * because its target can write to that.
 */
import { readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { exists, syncPath, unlessMissing } from '../../../lib/files.js';
import type { HostPaths } from '../../host-paths.js';
import type { Descriptions } from '../descriptions.js';
import type { ReplicaKey } from '../replica.js';
import { backingDirectory, descriptionFile, volumeOfDescription } from './layout.js';
import { readFromPool } from './pool-directory.js';
import { requireDisk } from './pool-identity.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';

/** Always the same, so that what a crash leaves goes with the volume, and does not keep its pool. */
const UNFINISHED = '.tmp';

export function createDescriptions(paths: PoolPaths, pool: string): Descriptions {
  return {
    async list() {
      await paths.awaitMounts(paths.pool(pool));
      const names = await readFromPool(pool, () => readdir(paths.view(paths.pool(pool))));
      return names.flatMap((name) => volumeOfDescription(name) ?? []).map((volumeId) => ({ pool, volumeId }));
    },
    read: (replica) =>
      readFromPool(pool, () => unlessMissing(readFile(paths.view(descriptionFile(paths, replica)), 'utf8'))),
    write: (replica, text) => writeDescription(paths, replica, text),
  };
}

async function writeDescription(paths: PoolPaths, replica: ReplicaKey, text: string): Promise<void> {
  const { pool } = replica;
  const hasData = () => readFromPool(pool, () => exists(paths.view(backingDirectory(paths, replica))));
  await requireDisk(paths, pool);
  if (!(await hasData())) return;
  const file = paths.view(descriptionFile(paths, replica));
  const write = async () => {
    await writeFile(`${file}${UNFINISHED}`, text, { mode: 0o600, flush: true });
    await rename(`${file}${UNFINISHED}`, file);
    await syncPath(paths.view(paths.pool(pool)));
  };
  await writeToPool(paths, pool, write, 'sync');
  // No lock keeps a removal out, because mounts would wait for that lock too.
  if (!(await hasData())) await removeDescription(paths, replica);
}

/** Call it after the data has left its place. It needs no sync: a description without data has no effect. */
export async function removeDescription(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  const file = paths.view(descriptionFile(paths, replica));
  for (const name of [`${file}${UNFINISHED}`, file]) await rm(name, { force: true });
}

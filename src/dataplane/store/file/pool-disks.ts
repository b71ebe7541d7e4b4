/**
 * Remembers which pools are on a disk of their own. Without that disk, the directory of a pool is still there, on the system disk, and may have
 * an old copy of its volumes. What containers write there vanishes when the disk is mounted again.
 */
import { mkdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { exists, writeFileAtomic } from '../../../lib/files.js';
import type { HostPaths } from '../../host-paths.js';
import { onPool } from './pools.js';

/** Call it before a volume of the pool gets a new writer. @throws `unavailable` if the pool had its own disk, which is not mounted */
export async function requireDisk(paths: HostPaths, pool: string): Promise<void> {
  const note = path.join(paths.poolDisks, pool);
  const ofPool = await onPool(pool, () => stat(paths.view(paths.pool(pool)))).catch(() => null);
  // Other checks explain a missing pool.
  if (ofPool === null) return;
  const [ofState, isNoted] = await Promise.all([stat(paths.view(paths.state)), exists(paths.view(note))]);
  const hasOwnDisk = ofPool.dev !== ofState.dev;
  if (hasOwnDisk && !isNoted) await writeNote(paths.view(note));
  if (hasOwnDisk || !isNoted) return;
  throw new AppError(
    'unavailable',
    `the disk of pool ${pool} is not mounted: mount it at ${paths.pool(pool)}. If the pool no longer has a disk of its own, and this ` +
      `directory has the current data, delete ${note}`,
  );
}

/** A full system disk must not stop the volumes of another one. The next check tries again. */
async function writeNote(file: string): Promise<void> {
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 })
    .then(() => writeFileAtomic(file, ''))
    .catch(() => undefined);
}

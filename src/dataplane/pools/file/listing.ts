/** Finds the replicas in a file pool by the names in its directory. */
import { readdir } from 'node:fs/promises';
import { VOLUME_ID } from '../../volume-id.js';
import type { StoredReplica, ReplicaKey } from '../pool.js';
import {
  backingDirectory,
  movedDirectory,
  parseMovedName,
  parseTrashName,
  snapshotsDirectory,
  volumeOfIncoming,
  volumeOfSnapshots,
} from './layout.js';
import { onPool } from './pool-directory.js';
import type { HostPaths } from '../../host-paths.js';

export async function listReplicas(paths: HostPaths, pool: string): Promise<StoredReplica[]> {
  const replicas: StoredReplica[] = [];
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
  for (const volumeId of names.filter((name) => VOLUME_ID.test(name)))
    replicas.push({ pool, volumeId, location: backingDirectory(paths, { pool, volumeId }) });
  const marked = names.flatMap((name) => parseMovedName(pool, name) ?? []);
  for (const moved of marked)
    replicas.push({ pool, volumeId: moved.volumeId, location: movedDirectory(paths, moved) });
  // Snapshots whose replica somebody has deleted by hand still take space.
  const owners = new Set(
    names.map((name) => (parseTrashName(name) ?? parseMovedName(pool, name))?.volumeId ?? name),
  );
  for (const volumeId of names.map(volumeOfSnapshots))
    if (volumeId !== null && !owners.has(volumeId))
      replicas.push({ pool, volumeId, location: snapshotsDirectory(paths, { pool, volumeId }) });
  return replicas;
}

export async function listIncoming(paths: HostPaths, pool: string): Promise<ReplicaKey[]> {
  const names = await onPool(pool, () => readdir(paths.view(paths.pool(pool))));
  return names.flatMap((name) => volumeOfIncoming(name) ?? []).map((volumeId) => ({ pool, volumeId }));
}

/** Where the file store keeps the data of a replica: `POOL/VOLUME-ID/disk.img`. All paths are those of the host. */
import path from 'node:path';
import type { HostPaths } from '../../host-paths.js';
import type { ReplicaKey } from '../store.js';

export const BACKING_FILE = 'disk.img';

/** The directory of a replica. Its target, which faces the network, can write to everything in it. */
export function backingDirectory(paths: Pick<HostPaths, 'pool'>, { pool, volumeId }: ReplicaKey): string {
  return path.join(paths.pool(pool), volumeId);
}

/** The file with the blocks of a replica. */
export function backingFile(paths: Pick<HostPaths, 'pool'>, replica: ReplicaKey): string {
  return path.join(backingDirectory(paths, replica), BACKING_FILE);
}

/**
 * Where a file pool keeps the data of a replica: `POOL/VOLUME-ID/disk.img`. All paths are those of the host.
 */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { attempt } from '../../../lib/attempt.js';
import { childOf } from '../../../lib/files.js';
import { quote } from '../../../lib/text.js';
import type { HostPaths } from '../../host-paths.js';
import { VOLUME_ID } from '../../volume-id.js';
import type { MovedReplica } from '../move-marks.js';
import type { ReplicaKey, TrashedReplica } from '../pool.js';

export const BACKING_FILE = 'disk.img';
/** The file in a growing pool whose blocks are holes in its image (plugin/roles/pool-balloon.c). */
export const POOL_BALLOON = '.openebs-balloon';

/**
 * Returns the path of a directory that belongs to a replica. The disk of a pool can have other directories of
 * the user.
 * @throws `invalid_argument` if a record or another host has given an ID or a name that the plugin never
 * creates
 */
function inPool(paths: Pick<HostPaths, 'pool'>, { pool, volumeId }: ReplicaKey, name: string): string {
  if (VOLUME_ID.test(volumeId)) return childOf(paths.pool(pool), name);
  throw new AppError('invalid_argument', `${quote(volumeId)} is not the ID of a volume`);
}

/** The directory of a replica. Its target, which faces the network, can write to everything in it. */
export function backingDirectory(paths: Pick<HostPaths, 'pool'>, { pool, volumeId }: ReplicaKey): string {
  return inPool(paths, { pool, volumeId }, volumeId);
}

/** The file with the blocks of a replica. */
export function backingFile(paths: Pick<HostPaths, 'pool'>, replica: ReplicaKey): string {
  return childOf(backingDirectory(paths, replica), BACKING_FILE);
}

/** The file with the generation of a replica. Target.pm reads it too. */
export function generationFile(paths: Pick<HostPaths, 'pool'>, replica: ReplicaKey): string {
  return path.join(backingDirectory(paths, replica), 'generation');
}

/** The file with the description of a replica's volume. */
export function descriptionFile(paths: Pick<HostPaths, 'pool'>, replica: ReplicaKey): string {
  return inPool(paths, replica, `volume-${replica.volumeId}.json`);
}

/** Returns the ID of the volume that the file of a pool with this name describes, or null. */
export function volumeOfDescription(name: string): string | null {
  return /^volume-(v[a-z0-9]{9})\.json$/.exec(name)?.[1] ?? null;
}

/** The file with the ID of a pool. */
export function poolMarker(paths: Pick<HostPaths, 'pool'>, pool: string): string {
  return path.join(paths.pool(pool), '.openebs-pool');
}

/** plugin/release/uninstall.sh knows these names too. */
const TRASH_NAME = /^deleted-(v[a-z0-9]{9})-(\d{1,15})$/;
const SNAPSHOTS_NAME = /^snapshots-(v[a-z0-9]{9})$/;
const INCOMING_NAME = /^incoming-(v[a-z0-9]{9})$/;
const UNFINISHED_NAME = /^unfinished-(v[a-z0-9]{9})-[0-9a-f]{12}$/;

/** The directory of a replica in the trash. `deletedAtMs`: milliseconds since 1970. */
export function trashDirectory(
  paths: Pick<HostPaths, 'pool'>,
  { pool, volumeId }: ReplicaKey,
  deletedAtMs: number,
): string {
  return inPool(paths, { pool, volumeId }, `deleted-${volumeId}-${String(deletedAtMs)}`);
}

/** The directory with the snapshots of a replica. It stays in its place while the replica is in the trash. */
export function snapshotsDirectory(paths: Pick<HostPaths, 'pool'>, { pool, volumeId }: ReplicaKey): string {
  return inPool(paths, { pool, volumeId }, `snapshots-${volumeId}`);
}

/** Returns the ID of the volume whose snapshots are in the directory of a pool with this name, or null. */
export function volumeOfSnapshots(name: string): string | null {
  return SNAPSHOTS_NAME.exec(name)?.[1] ?? null;
}

/** The directory that receives a volume which is moving into the pool (incoming-files.ts). */
export function incomingDirectory(paths: Pick<HostPaths, 'pool'>, { pool, volumeId }: ReplicaKey): string {
  return inPool(paths, { pool, volumeId }, `incoming-${volumeId}`);
}

/** Returns the ID of the volume that a pool receives into the directory with this name, or null. */
export function volumeOfIncoming(name: string): string | null {
  return INCOMING_NAME.exec(name)?.[1] ?? null;
}

/** Returns a new name for a directory whose data is not complete yet, or is being deleted (staging.ts). */
export function newUnfinishedDirectory(
  paths: Pick<HostPaths, 'pool'>,
  { pool, volumeId }: ReplicaKey,
): string {
  return inPool(paths, { pool, volumeId }, `unfinished-${volumeId}-${randomBytes(6).toString('hex')}`);
}

/**
 * Returns the ID of the volume whose unfinished data is in the directory of a pool with this name, or null.
 */
export function volumeOfUnfinished(name: string): string | null {
  return UNFINISHED_NAME.exec(name)?.[1] ?? null;
}

/** Reads the name of a directory in a pool. Null: it is not in the trash. */
export function parseTrashName(name: string): Pick<TrashedReplica, 'volumeId' | 'deletedAtMs'> | null {
  const [, volumeId, time] = TRASH_NAME.exec(name) ?? [];
  return volumeId === undefined ? null : { volumeId, deletedAtMs: Number(time) };
}

const MOVED_NAME = /^moved-(v[a-z0-9]{9})-([1-9]\d{0,14})-([^@]+)@(.+)$/;

/**
 * The directory of a replica that a move has marked: `moved-ID-GENERATION-POOL@NODE`, with the values of its
 * successor.
 */
export function movedDirectory(
  paths: Pick<HostPaths, 'pool'>,
  { pool, volumeId, successor }: MovedReplica,
): string {
  const location = `${successor.pool}@${encodeURIComponent(successor.node)}`;
  return inPool(paths, { pool, volumeId }, `moved-${volumeId}-${String(successor.generation)}-${location}`);
}

/** Reads the name of a directory in a pool. Null: it is no marked replica. */
export function parseMovedName(pool: string, name: string): MovedReplica | null {
  const [, volumeId, generation, newPool = '', encoded = ''] = MOVED_NAME.exec(name) ?? [];
  const node = attempt(() => decodeURIComponent(encoded));
  if (volumeId === undefined || node === undefined) return null;
  return { pool, volumeId, successor: { node, pool: newPool, generation: Number(generation) } };
}

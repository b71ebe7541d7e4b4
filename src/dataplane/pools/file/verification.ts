/** Checks the data of a replica before it gets a new writer, and explains where missing data may be. */
import { AppError } from '../../../errors.js';
import { exists } from '../../../lib/files.js';
import type { HostPaths } from '../../host-paths.js';
import { FORGET, LostDataError, type Replica, type ReplicaKey, type StoredReplica } from '../pool.js';
import { rejectEarlierGeneration } from './generation.js';
import { COPY_OUT, readBackingSize, rejectReplaced } from './identity.js';
import { backingDirectory, backingFile } from './layout.js';
import { rejectMoved } from './move-marks.js';
import { markPool, requireData } from './pool-identity.js';
import type { PoolPaths } from './pool-probe.js';
import { findPool, onPool } from './pool-directory.js';
import { readSnapshots } from './snapshot-files.js';
import { findInTrash } from './trash.js';

/** Like `Pool.requireData`, but need not list a pool that has the directory of this replica. */
export async function requirePoolOf(paths: PoolPaths, replica: ReplicaKey): Promise<void> {
  const directory = backingDirectory(paths, replica);
  await paths.awaitMounts(directory);
  const hasData = await onPool(replica.pool, () => exists(paths.view(directory)));
  await (hasData ? markPool(paths, replica.pool) : requireData(paths, replica.pool));
}

/** Checks that the backing file is that of the replica (`Pool.verify`). */
export async function verify(paths: PoolPaths, replica: Replica): Promise<void> {
  await requirePoolOf(paths, replica);
  // Before the size, because this error names the file that still has the data.
  await rejectReplaced(paths, replica);
  await checkBacking(paths, replica);
}

function movedToPool(paths: HostPaths, { pool, volumeId }: ReplicaKey, other: string): AppError {
  const text =
    `the volume's backing file ${backingFile(paths, { pool, volumeId })} is missing, but pool ${other} has a directory of the volume. Only "docker openebs volume move" ` +
    `changes the pool of a volume. If somebody has moved the directory by hand, move it back: "mv ${backingDirectory(paths, { pool: other, volumeId })} ${paths.pool(pool)}/"`;
  return new AppError('unavailable', text);
}

/** The caller has already reported containers that still use the file (`rejectReplaced`). */
function missingDirectory(file: string, offer: string): AppError {
  const text =
    `the volume's backing file ${file} is missing, and so is its directory: somebody has deleted it, or has restored this host or its ` +
    `pool to a time before the volume was created. Or the volume has moved, and the records here are older: then its new host corrects ` +
    `them when etcd answers. Restore the directory if you have a copy${offer}. If the data is lost, remove the ` +
    `volume: ${FORGET} NAME`;
  return new LostDataError(text);
}

/** The records are older than the removal of the volume. */
function inTrash({ location }: StoredReplica): AppError {
  const text =
    `the volume's data is in the trash (${location}). The plugin moves it back as soon as it has read the records from etcd: ` +
    '"docker openebs status" shows whether etcd is available';
  return new AppError('unavailable', text);
}

async function rejectMissingDirectory(paths: HostPaths, replica: ReplicaKey): Promise<void> {
  if (await onPool(replica.pool, () => exists(paths.view(backingDirectory(paths, replica))))) return;
  const deleted = await findInTrash(paths, replica);
  if (deleted?.hasData === true) throw inTrash(deleted);
  throw missingDirectory(backingFile(paths, replica), await offerSnapshot(paths, replica));
}

/**
 * Compares the backing file with the records.
 * @throws `unavailable` if it is missing, `conflict` if it is older or smaller than they say
 */
export async function checkBacking(paths: HostPaths, replica: Replica): Promise<void> {
  const { pool, volumeId, sizeBytes } = replica;
  const found = await readBackingSize(paths, { pool, volumeId });
  if (found !== null) await rejectEarlierGeneration(paths, replica);
  if (found !== null && found >= sizeBytes) return;
  if (found === null) await rejectMoved(paths, { pool, volumeId });
  const file = backingFile(paths, { pool, volumeId });
  const other = found === null ? await findPool(paths, volumeId).catch(() => undefined) : undefined;
  if (other !== undefined && other !== pool) throw movedToPool(paths, { pool, volumeId }, other);
  if (found !== null) throw tooSmall(replica, file, found);
  await rejectMissingDirectory(paths, { pool, volumeId });
  const text = `the volume's backing file ${file} is missing. ${RESTORE}`;
  throw new AppError('unavailable', `${text}${await offerSnapshot(paths, replica)}`);
}

/** Returns a sentence that says how to get the data of the newest snapshot; empty if there is none. */
async function offerSnapshot(paths: HostPaths, replica: ReplicaKey): Promise<string> {
  const newest = (await readSnapshots(paths, replica).catch(() => [])).at(-1);
  if (newest === undefined) return '';
  return `. Its snapshots still exist: "docker volume create -d openebs -o from=NAME@${newest.name} NEW" makes a volume from the newest one`;
}

const RESTORE =
  'Running containers may still have the original file open, and its data is lost when they stop: copy the data out of them ' +
  `first (${COPY_OUT}), then restore the file`;

/**
 * A backup of the backing file alone leaves the generation as it is, so only its size shows that it is from
 * before a resize.
 */
function tooSmall({ generation, sizeBytes }: Replica, file: string, foundBytes: number): AppError {
  const size = String(sizeBytes);
  const text = `the volume's backing file ${file} has ${String(foundBytes)} bytes instead of ${size}. ${RESTORE}`;
  const accept = `If you have restored a complete copy from before a resize, and want to use it, run "truncate -s '>${size}' ${file}"`;
  return new AppError('conflict', generation === 1 ? text : `${text}. ${accept}`);
}

/**
 * Returns an image to one of its snapshots. Ceph does that in place, object by object. So the replaced data becomes a snapshot first,
 * and the image gets no writer from then until the end.
 */
import { failPoint } from '../../../lib/fail-points.js';
import { type Rollback, type SnapshotLabel, takenName } from '../snapshots.js';
import type { Replica } from '../store.js';
import { requireSnapshot } from './clone.js';
import { formatSnapshotName, imageOf, type RbdSnapshot } from './names.js';
import type { RbdPool } from './rbd-pool.js';
import { findImage } from './verification.js';

/**
 * Returns the snapshot that the operation of the label has taken before, if any.
 * @throws `conflict` if the snapshot of another operation has the name
 */
export function findOwn(snapshots: readonly RbdSnapshot[], label: SnapshotLabel): RbdSnapshot | undefined {
  const found = snapshots.find(({ snapshot }) => snapshot.name === label.name);
  if (found !== undefined && found.snapshot.operation !== label.operation) throw takenName(label.name);
  return found;
}

/** Returns the sequence of a snapshot that follows these. */
export function nextSequence(snapshots: readonly RbdSnapshot[]): number {
  return (snapshots.at(-1)?.snapshot.sequence ?? 0) + 1;
}

/** Implements `Snapshots.rollBack`. It accepts data that `verify` refuses, because a rollback is the remedy for that. */
export async function rollBack(pool: RbdPool, replica: Replica, { kept, name }: Rollback): Promise<number> {
  const image = imageOf(replica.volumeId);
  const { sizeBytes, state } = await findImage(pool, replica);
  const snapshots = await pool.snapshots(image);
  const begun = findOwn(snapshots, kept);
  if (begun !== undefined && state.isRollingBack !== true && state.generation > (begun.replaces ?? 0))
    return state.generation;
  const source = requireSnapshot(snapshots, name);
  await pool.requireUnused(image);
  const replaces = begun?.replaces ?? Math.max(state.generation, replica.generation);
  if (begun === undefined) {
    const allocatedBytes = (await pool.usageOf(image))?.dataBytes ?? 0;
    const snapshot = { ...kept, sequence: nextSequence(snapshots), allocatedBytes };
    await pool.snap('create', image, formatSnapshotName(snapshot, replaces));
  }
  await pool.setRollingBack(image, true);
  await failPoint('before image rollback');
  await pool.snap('rollback', image, source.rbdName);
  await failPoint('after image rollback');
  // Ceph has also returned to the size of the snapshot.
  const keptBytes = begun?.snapshot.sizeBytes ?? sizeBytes;
  await pool.resize(image, Math.max(keptBytes, replica.sizeBytes, source.snapshot.sizeBytes));
  await pool.setState(image, { ...state, generation: replaces + 1 });
  await pool.setRollingBack(image, false);
  return replaces + 1;
}

/** Implements `Snapshots.wipe`. */
export async function wipe(pool: RbdPool, replica: Replica): Promise<void> {
  const image = imageOf(replica.volumeId);
  const { sizeBytes } = await findImage(pool, replica);
  await pool.requireUnused(image);
  await pool.resize(image, 0, true);
  await pool.resize(image, Math.max(sizeBytes, replica.sizeBytes));
}

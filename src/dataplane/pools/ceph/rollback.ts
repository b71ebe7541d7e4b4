/**
 * Rolls an image back to one of its snapshots. Ceph does that in place, object by object. So the replaced
 * data becomes a snapshot first, and the image accepts no writer from then until the end.
 * A host may be suspended at any point, and wake after another host has repeated the rollback. It must not
 * overwrite what containers have written since. So each rollback gives the source snapshot a unique name, and
 * all such names are removed before the image accepts writers again.
 */
import { failPoint } from '../../../lib/fail-points.js';
import { type ReplicaRollback, type Snapshot, type SnapshotLabel, takenName } from '../snapshots.js';
import type { Replica } from '../pool.js';
import { requireSnapshot } from './clone.js';
import { formatSnapshotName, imageOf, type RbdSnapshot } from './names.js';
import type { RbdImageState, RbdPool } from './rbd-pool.js';
import { findRbdImage } from './verification.js';

/** Appended to the name of the source snapshot, followed by the ID of the operation. */
const TAG = ',rollback=';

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

/**
 * Implements `Snapshots.rollBack`. It accepts data that `verify` refuses, because a rollback is the remedy
 * for that.
 */
export async function rollBack(pool: RbdPool, replica: Replica, rollback: ReplicaRollback): Promise<number> {
  const { confirm, kept, name } = rollback;
  const image = imageOf(replica.volumeId);
  const { sizeBytes, state } = await findRbdImage(pool, replica);
  const snapshots = await pool.snapshots(image);
  const begun = findOwn(snapshots, kept);
  const replaces = begun?.replaces ?? Math.max(state.generation, replica.generation);
  if (state.generation > replaces && state.isRollingBack !== true) return state.generation;
  const source = requireSnapshot(snapshots, name);
  await pool.requireOwned();
  await pool.requireUnused(image);
  if (begun === undefined) await keep(pool, image, { ...kept, sequence: nextSequence(snapshots) }, replaces);
  await pool.snap('rollback', image, await begin(pool, image, rollback, state));
  await failPoint('after image rollback');
  await confirm?.();
  // Ceph has also returned to the size of the snapshot.
  const keptBytes = begun?.snapshot.sizeBytes ?? sizeBytes;
  await pool.resize(image, Math.max(keptBytes, replica.sizeBytes, source.snapshot.sizeBytes));
  await pool.setState(image, { ...state, generation: replaces + 1 });
  await end(pool, image);
  return replaces + 1;
}

async function keep(
  pool: RbdPool,
  image: string,
  label: SnapshotLabel & Pick<Snapshot, 'sequence'>,
  replaces: number,
): Promise<void> {
  const allocatedBytes = (await pool.usageOf(image))?.dataBytes ?? 0;
  await pool.snap('create', image, formatSnapshotName({ ...label, allocatedBytes }, replaces));
}

/**
 * Closes the image to writers, and gives the source snapshot a name that only this rollback uses. Returns
 * that name.
 */
async function begin(
  pool: RbdPool,
  image: string,
  { confirm, kept, name }: ReplicaRollback,
  before: RbdImageState,
): Promise<string> {
  const { rbdName } = requireSnapshot(await pool.snapshots(image), name);
  const tagged = `${withoutTag(rbdName)}${TAG}${encodeURIComponent(kept.operation)}`;
  await failPoint('before image is closed for rollback');
  await pool.setRollingBack(image, true);
  try {
    if (rbdName !== tagged) await pool.renameSnapshot(image, rbdName, tagged);
    await confirm?.();
  } catch (reason) {
    if (before.isRollingBack !== true) await end(pool, image);
    throw reason;
  }
  await failPoint('before image rollback');
  return tagged;
}

/** Removes the rollback tags from the snapshots, and opens the image to writers again. */
async function end(pool: RbdPool, image: string): Promise<void> {
  for (const { rbdName } of await pool.snapshots(image))
    if (rbdName.includes(TAG)) await pool.renameSnapshot(image, rbdName, withoutTag(rbdName));
  await pool.setRollingBack(image, false);
}

function withoutTag(rbdName: string): string {
  return rbdName.split(TAG)[0] ?? rbdName;
}

/**
 * Makes images from snapshots. A clone shares its blocks with its origin, and Ceph keeps these for as long as
 * the clone exists.
 */
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { type CloneSource, missingSnapshot } from '../snapshots.js';
import { HEAD_BYTES, type Replica, type ReplicaKey } from '../pool.js';
import { imageOf, type RbdSnapshot } from './names.js';
import { type RbdPool, unlessAbsent } from './rbd-pool.js';
import { type RbdPools, rejectThick } from './rbd-pools.js';
import { deletedAmong } from './trash.js';

/** The snapshots of a replica, and the image that has them. */
export interface FoundSnapshots {
  readonly image: string;
  readonly snapshots: readonly RbdSnapshot[];
}

/** Reads the snapshots of a replica, also while it is in the trash. */
export async function findSnapshots(pool: RbdPool, { volumeId }: ReplicaKey): Promise<FoundSnapshots> {
  const live = imageOf(volumeId);
  const snapshots = await unlessAbsent(pool.snapshots(live));
  if (snapshots !== null) return { image: live, snapshots };
  const image = deletedAmong(await pool.images(volumeId)).at(-1)?.name ?? live;
  return { image, snapshots: (await unlessAbsent(pool.snapshots(image))) ?? [] };
}

/**
 * Returns the snapshot with this name.
 * @throws `not_found`
 */
export function requireSnapshot(snapshots: readonly RbdSnapshot[], name: string): RbdSnapshot {
  const found = snapshots.find(({ snapshot }) => snapshot.name === name);
  if (found === undefined) throw missingSnapshot(name);
  return found;
}

/** Implements `Snapshots.clone`. The image gets its name when it is complete. */
export async function clone(
  pools: RbdPools,
  pool: RbdPool,
  replica: Replica,
  { check, name, origin, progress }: CloneSource,
): Promise<void> {
  const [image, draft] = [imageOf(replica.volumeId), imageOf(replica.volumeId, 'draft')];
  const present = (await pool.images(replica.volumeId)).map((one) => one.name);
  if (present.includes(image)) return;
  rejectThick(replica);
  if (origin.pool !== pool.name) {
    const text = `snapshot ${name} is in pool ${origin.pool}, so its clone cannot be in pool ${pool.name}: leave out the option pool`;
    throw new AppError('invalid_argument', text);
  }
  const parent = await findSnapshots(pool, origin);
  const { rbdName, snapshot } = requireSnapshot(parent.snapshots, name);
  if (snapshot.sizeBytes > replica.sizeBytes) {
    const text = `snapshot ${name} has ${formatSize(snapshot.sizeBytes)}, so its clone cannot have ${formatSize(replica.sizeBytes)}: choose a larger size`;
    throw new AppError('invalid_argument', text);
  }
  await pools.requireSpace(pool.name);
  if (present.includes(draft)) await pool.remove(draft);
  try {
    await pool.clone(parent.image, rbdName, draft);
    if (snapshot.sizeBytes < replica.sizeBytes) await pool.resize(draft, replica.sizeBytes);
    await check?.(await pool.readHead(draft, HEAD_BYTES));
    await failPoint('before clone rename');
    await pool.rename(draft, image);
  } catch (reason) {
    // The caller's signal may have aborted, so this opens the pool again. A draft that remains is deleted
    // with the volume.
    await pools
      .open(pool.name)
      .remove(draft)
      .catch(() => undefined);
    throw reason;
  }
  await failPoint('after clone rename');
  progress(snapshot.allocatedBytes, snapshot.allocatedBytes);
}

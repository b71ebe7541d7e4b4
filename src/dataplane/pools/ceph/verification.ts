/** Checks the image of a replica before it gets a new writer, and explains where a missing one may be. */
import { AppError } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import { movedAway } from '../move-marks.js';
import { FORGET, LostDataError, type Replica, type ReplicaKey } from '../pool.js';
import { imageOf } from './names.js';
import { type RbdImageState, type RbdPool, unlessAbsent } from './rbd-pool.js';

/** The image of a replica as Ceph has it now. */
export interface FoundImage {
  readonly sizeBytes: number;
  readonly state: RbdImageState;
}

/**
 * Reads the image of a replica, whatever its size and generation.
 * @throws what `Pool.verify` throws for missing data
 */
export async function findRbdImage(pool: RbdPool, replica: ReplicaKey): Promise<FoundImage> {
  const image = imageOf(replica.volumeId);
  const [sizeBytes, state] = await Promise.all([pool.sizeOf(image), unlessAbsent(pool.stateOf(image))]);
  if (sizeBytes === null || state === null) throw await explainMissing(pool, replica);
  return { sizeBytes, state };
}

/** Implements `Pool.verify`. */
export async function verify(pool: RbdPool, replica: Replica): Promise<FoundImage> {
  const found = await findRbdImage(pool, replica);
  const problem = describeMismatch(found, replica);
  if (problem === null) return found;
  throw new AppError('conflict', `the volume's image ${pool.spec(imageOf(replica.volumeId))} ${problem}`);
}

function describeMismatch({ sizeBytes, state }: FoundImage, replica: Replica): string | null {
  const rollBack = 'roll the volume back to a snapshot ("docker openebs snapshot ls" lists them)';
  if (state.isRollingBack === true)
    return `is in the middle of a rollback. If "docker openebs operation ls" shows none, ${rollBack}`;
  if (state.generation < replica.generation)
    return `is older than the last resize, rollback or move of the volume: put the newer image in its place, or ${rollBack}`;
  if (sizeBytes >= replica.sizeBytes) return null;
  return `has ${formatSize(sizeBytes)} instead of ${formatSize(replica.sizeBytes)}, so somebody has cut off its end: ${rollBack}, or restore a backup`;
}

/** Returns the error for a replica whose image is not in its place. */
export async function explainMissing(pool: RbdPool, { volumeId }: ReplicaKey): Promise<AppError> {
  const images = await pool.images(volumeId);
  const live = pool.spec(imageOf(volumeId));
  const moved = images.find(({ kind }) => kind === 'moved');
  if (moved) return movedAway(`rbd rename ${pool.spec(moved.name)} ${live}`);
  const deleted = images.find(({ kind }) => kind === 'deleted');
  if (deleted) {
    const text = `the volume's data is in the trash (${pool.spec(deleted.name)}). The plugin moves it back as soon as it has read the records from etcd`;
    return new AppError('unavailable', text);
  }
  return new LostDataError(
    `the volume's image ${live} is missing in Ceph: somebody has deleted or renamed it. Look for it with "rbd ls" and "rbd trash ls". ` +
      `If the data is lost, remove the volume: ${FORGET} NAME`,
  );
}

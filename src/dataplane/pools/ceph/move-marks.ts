/** The marks of moves in Ceph: a marked image has another name, and its metadata names its successor. */
import { failPoint } from '../../../lib/fail-points.js';
import type { MovedReplica, MoveMarks } from '../move-marks.js';
import type { ImageExports } from './exports.js';
import { imageOf } from './names.js';
import { type RbdPool, unlessAbsent } from './rbd-pool.js';
import type { RbdPools } from './rbd-pools.js';

/** Unlike the marks in file pools, these block while Ceph is completely full. */
export function createMoveMarks(pools: RbdPools, exports: Pick<ImageExports, 'awaitSender'>): MoveMarks {
  return {
    async mark({ pool: name, volumeId }, { node, pool: to, generation }) {
      const pool = pools.open(name);
      const image = imageOf(volumeId);
      if ((await find(pool, volumeId)) !== null) return;
      await exports.awaitSender(volumeId);
      await pool.requireUnused(image);
      const successor = { node, pool: to, generation };
      await pool.setState(image, { ...(await pool.stateOf(image)), successor });
      await failPoint('before move mark');
      await pool.rename(image, imageOf(volumeId, 'moved'));
    },
    find: async ({ pool, volumeId }) => find(pools.open(pool), volumeId),
    async unmark({ pool: name, volumeId, generation }) {
      const pool = pools.open(name);
      const moved = imageOf(volumeId, 'moved');
      const state = await unlessAbsent(pool.stateOf(moved));
      if (state === null) return;
      await pool.dropDeadWriter(moved);
      await pool.setState(moved, { ...state, generation: Math.max(generation, state.generation) });
      await pool.rename(moved, imageOf(volumeId));
    },
    delete: async ({ pool, volumeId }) => pools.open(pool).remove(imageOf(volumeId, 'moved')),
    async noteCutover({ pool: name, volumeId }, { node, generation }) {
      const pool = pools.open(name);
      const image = imageOf(volumeId);
      await pool.dropDeadWriter(image);
      await pool.setState(image, { ...(await pool.stateOf(image)), cutover: { node, generation } });
    },
    async readCutover({ pool, volumeId }) {
      return (await unlessAbsent(pools.open(pool).stateOf(imageOf(volumeId))))?.cutover ?? null;
    },
  };
}

export function listMoved(pools: RbdPools, name: string): Promise<MovedReplica[]> {
  return pools.list(name, ['moved'], (pool, { volumeId }) => find(pool, volumeId));
}

async function find(pool: RbdPool, volumeId: string): Promise<MovedReplica | null> {
  const successor = (await unlessAbsent(pool.stateOf(imageOf(volumeId, 'moved'))))?.successor;
  return successor === undefined ? null : { pool: pool.name, volumeId, successor };
}

/**
 * The marks of moves in the pools in memory. They pass the same contract as the real ones
 * (contract/move-marks-contract.ts).
 */
import type { Cutover, MovedReplica, MoveMarks } from '../../src/dataplane/pools/move-marks.js';
import type { Effect, SnapshotWorld } from './snapshots.js';

/** What the marks keep, and what they need of the pools. */
export interface MoveMarkWorld extends SnapshotWorld {
  /** By volume ID. The content stays in `contents`. */
  readonly moved: Map<string, FakeMoved>;
  /** By volume ID. */
  readonly cutovers: Map<string, Cutover>;
}

/** A marked replica. */
export interface FakeMoved {
  readonly mark: MovedReplica;
  readonly sizeBytes: number;
}

export function createFakeMoveMarks(world: MoveMarkWorld, effect: Effect): MoveMarks {
  return {
    async mark({ pool, volumeId }, successor) {
      if (world.moved.has(volumeId)) return;
      const sizeBytes = world.backing.get(volumeId);
      if (sizeBytes === undefined || world.hasWriter(volumeId))
        throw new Error('the data is missing or open');
      await effect(`mark ${volumeId}`, () => {
        world.moved.set(volumeId, { mark: { pool, volumeId, successor }, sizeBytes });
        world.backing.delete(volumeId);
      });
    },
    find: ({ volumeId }) => Promise.resolve(world.moved.get(volumeId)?.mark ?? null),
    async unmark({ volumeId, generation }) {
      const moved = world.moved.get(volumeId);
      if (moved === undefined) return;
      await effect(`unmark ${volumeId}`, () => {
        world.backing.set(volumeId, moved.sizeBytes);
        world.generations.set(volumeId, Math.max(generation, world.generations.get(volumeId) ?? 1));
        world.moved.delete(volumeId);
      });
    },
    async delete({ volumeId }) {
      if (!world.moved.has(volumeId)) return;
      await effect(`deleteMoved ${volumeId}`, () => {
        const { cutovers, contents, generations, moved, snapshots } = world;
        for (const kept of [cutovers, contents, generations, moved, snapshots]) kept.delete(volumeId);
      });
    },
    noteCutover: ({ volumeId }, cutover) =>
      effect(`noteCutover ${volumeId}`, () => world.cutovers.set(volumeId, cutover)),
    readCutover: ({ volumeId }) =>
      Promise.resolve(world.backing.has(volumeId) ? (world.cutovers.get(volumeId) ?? null) : null),
  };
}

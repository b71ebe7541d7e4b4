/** A store in memory, with the pool `default`. It passes the same contract as the real one (contract/store-contract.ts). */
import type { FileSystem } from '../../src/config/values.js';
import { type Store, LostDataError } from '../../src/dataplane/store/store.js';
import { AppError } from '../../src/errors.js';

/** What the store keeps. Tests change it to cause faults. */
export interface StoreWorld {
  /** volume id -> bytes */
  readonly backing: Map<string, number>;
  /** volume id -> file system on its disk */
  readonly formatted: Map<string, FileSystem>;
  /** IDs of volumes whose data file somebody replaced while containers used it. */
  readonly replaced: Set<string>;
  /** True: the pool's disk is not mounted. */
  emptyPool: boolean;
  fullPool: boolean;
}

/** Makes a change, unless the test has planned a failure for it. */
export type Effect = (name: string, change: () => void) => Promise<void>;

const DISK_BYTES = 2 ** 40;

export const replacedError = (): AppError =>
  new AppError('conflict', 'the data file was replaced while containers used it');

export function createFakeStore(world: StoreWorld, effect: Effect): Store {
  const store: Store = {
    async create(_ctx, { pool, volumeId, sizeBytes }) {
      await store.requireSpace(pool);
      await effect(`createReplica ${volumeId}`, () => world.backing.set(volumeId, sizeBytes));
      return false;
    },
    sizeOf: ({ volumeId }) => Promise.resolve(world.backing.get(volumeId) ?? null),
    async verify({ pool, volumeId, sizeBytes }) {
      await store.requirePool(pool);
      if (world.replaced.has(volumeId)) throw replacedError();
      const found = world.backing.get(volumeId);
      if (found === undefined) throw new LostDataError("the volume's data disk.img is missing from its pool");
      if (found !== sizeBytes)
        throw new AppError('conflict', `the volume's data disk.img has ${String(found)} bytes`);
    },
    async maintain(_ctx, replica) {
      await store.verify(replica);
      await store.requireSpace(replica.pool);
    },
    usage: ({ volumeId }) =>
      Promise.resolve(
        world.backing.has(volumeId) ? { allocatedBytes: 0, sharedBytes: 0, idleBytes: 0 } : null,
      ),
    delete: ({ volumeId }) =>
      effect(`deleteReplica ${volumeId}`, () => {
        world.backing.delete(volumeId);
        world.formatted.delete(volumeId);
      }),
    list: () =>
      Promise.resolve(
        Array.from(world.backing.keys(), (volumeId) => ({
          pool: 'default',
          volumeId,
          location: `/${volumeId}`,
        })),
      ),
    diskOf() {
      const freeBytes = world.fullPool ? 0 : DISK_BYTES;
      return Promise.resolve({ id: 'disk', sizeBytes: DISK_BYTES, freeBytes, rootFreeBytes: freeBytes });
    },
    requirePool: (pool) =>
      world.emptyPool
        ? Promise.reject(new LostDataError(`pool ${pool} is empty, although volumes are recorded in it`))
        : Promise.resolve(),
    requireSpace: (pool) =>
      world.fullPool ? Promise.reject(new AppError('no_space', `pool ${pool} is full`)) : Promise.resolve(),
  };
  return store;
}

/** A store in memory, with one pool. It passes the same contract as the real one (contract/pool-contract.ts). */
import type { Claims } from '../../src/dataplane/pools/claims.js';
import { movedAway } from '../../src/dataplane/pools/move-marks.js';
import { type Store, type TrashedReplica, LostDataError } from '../../src/dataplane/pools/pool.js';
import { AppError } from '../../src/errors.js';
import { createFakeMoveMarks, type MoveMarkWorld } from './move-marks.js';
import { createFakeSnapshots, type Effect } from './snapshots.js';
import { createFakeTransfers, type TransferWorld } from './transfers.js';

/** What the store keeps. Tests change it to cause faults. */
export interface StoreWorld extends TransferWorld, MoveMarkWorld {
  /** By volume ID. */
  readonly trash: Map<string, FakeTrash>;
  /** IDs of volumes whose backing file somebody replaced while containers used it. */
  readonly replaced: Set<string>;
  /** True: the pool shows no data, for example because its disk is not mounted. */
  emptyPool: boolean;
  /** True: the store knows that the pool has a disk of its own, so an empty pool lacks it. */
  hasOwnDisk: boolean;
  fullPool: boolean;
  /** What other programs occupy on the pool's disk. Of the volumes, only those in the trash take space: their whole size. */
  otherBytes: number;
}

/** The data of a deleted volume. Its file system stays in `formatted`. */
export interface FakeTrash {
  readonly sizeBytes: number;
  readonly deletedAtMs: number;
  readonly label: string;
}

export const DISK_BYTES = 2 ** 40;

/** Data in memory takes no space, so it claims none. */
export const noClaims: Claims = {
  recount: () => Promise.resolve(),
  count: () => Promise.resolve({ writtenBytes: 0, shareableBytes: 0, sharedBytes: 0 }),
  add: () => Promise.resolve({ setCopied: () => undefined, release: () => undefined }),
};

export const replacedError = (): AppError =>
  new AppError('conflict', 'the backing file was replaced while containers used it');

export function createFakeStore(world: StoreWorld, effect: Effect, poolName = 'default'): Store {
  const generationOf = (volumeId: string) => world.generations.get(volumeId) ?? 1;
  const store: Store = {
    claims: noClaims,
    snapshots: createFakeSnapshots(world, effect, () => store),
    transfers: createFakeTransfers(world, effect, () => store),
    moveMarks: createFakeMoveMarks(world, effect),
    async create(_ctx, { pool, volumeId, sizeBytes }) {
      await store.requireSpace(pool);
      await effect(`createReplica ${volumeId}`, () => world.backing.set(volumeId, sizeBytes));
      return false;
    },
    async grow(_ctx, replica, sizeBytes) {
      const { pool, volumeId, isThick } = replica;
      await store.verify(replica);
      if ((world.backing.get(volumeId) ?? 0) >= sizeBytes) {
        if (sizeBytes > replica.sizeBytes && generationOf(volumeId) === replica.generation)
          world.generations.set(volumeId, replica.generation + 1);
        return generationOf(volumeId);
      }
      await store.requireSpace(pool);
      if (isThick && sizeBytes > DISK_BYTES) throw new AppError('no_space', `pool ${pool} is too small`);
      await effect(`growReplica ${volumeId}`, () => {
        world.backing.set(volumeId, sizeBytes);
        world.generations.set(volumeId, generationOf(volumeId) + 1);
      });
      return generationOf(volumeId);
    },
    sizeOf: ({ volumeId }) => Promise.resolve(world.backing.get(volumeId) ?? null),
    async verify({ pool, volumeId, sizeBytes, generation }) {
      await store.requirePool(pool);
      if (world.replaced.has(volumeId)) throw replacedError();
      const found = world.backing.get(volumeId);
      if (world.moved.has(volumeId)) throw movedAway('mv');
      if (found === undefined && world.trash.has(volumeId))
        throw new AppError('unavailable', "the volume's data is in the trash");
      if (found === undefined) throw new LostDataError("the volume's data disk.img is missing from its pool");
      if (generationOf(volumeId) < generation)
        throw new AppError('conflict', "the volume's data is of an earlier generation");
      if (found < sizeBytes)
        throw new AppError('conflict', `the volume's data disk.img has ${String(found)} bytes`);
    },
    async maintain(_ctx, replica) {
      await store.verify(replica);
      await store.requireSpace(replica.pool);
    },
    usage: ({ volumeId }) =>
      Promise.resolve(world.backing.has(volumeId) ? { allocatedBytes: 0, idleBytes: 0 } : null),
    allocatedBytes: async (replica) => (await store.usage(replica))?.allocatedBytes ?? null,
    readHead: () => Promise.resolve(Buffer.alloc(4096)),
    delete: ({ volumeId }) =>
      effect(`deleteReplica ${volumeId}`, () => {
        world.backing.delete(volumeId);
        world.incoming.delete(volumeId);
        world.trash.delete(volumeId);
        world.moved.delete(volumeId);
        world.formatted.delete(volumeId);
        world.snapshots.delete(volumeId);
      }),
    ...createFakeTrash(world, effect, poolName),
    list: () =>
      Promise.resolve(
        Array.from(world.backing.keys(), (volumeId) => ({
          pool: world.adoptedInto.get(volumeId) ?? poolName,
          volumeId,
          location: `/${volumeId}`,
        })),
      ),
    diskOf() {
      const trashBytes = [...world.trash.values()].reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
      const freeBytes = world.fullPool ? 0 : Math.max(0, DISK_BYTES - world.otherBytes - trashBytes);
      return Promise.resolve({ id: 'disk', sizeBytes: DISK_BYTES, freeBytes, rootFreeBytes: freeBytes });
    },
    requirePool: (pool) =>
      world.emptyPool
        ? Promise.reject(new LostDataError(`pool ${pool} is empty, although volumes are recorded in it`))
        : Promise.resolve(),
    requireDisk: (pool) =>
      world.emptyPool && world.hasOwnDisk
        ? Promise.reject(new AppError('unavailable', `the disk of pool ${pool} is not mounted`))
        : Promise.resolve(),
    requireSpace: (pool) =>
      world.fullPool ? Promise.reject(new AppError('no_space', `pool ${pool} is full`)) : Promise.resolve(),
  };
  return store;
}

type TrashMethods = Pick<Store, 'trash' | 'restore' | 'purge' | 'awaitRelease' | 'findInTrash' | 'listTrash'>;

function createFakeTrash(world: StoreWorld, effect: Effect, poolName: string): TrashMethods {
  const visible = (): TrashedReplica[] =>
    Array.from(world.emptyPool ? [] : world.trash, ([volumeId, { sizeBytes, deletedAtMs, label }]) => ({
      pool: poolName,
      volumeId,
      location: `/deleted-${volumeId}`,
      deletedAtMs,
      allocatedBytes: sizeBytes,
      hasData: true,
      label,
    }));
  let lastMs = 0;
  return {
    trash: ({ volumeId }, label) =>
      effect(`trashReplica ${volumeId}`, () => {
        const sizeBytes = world.backing.get(volumeId);
        if (sizeBytes === undefined) return;
        lastMs = Math.max(Date.now(), lastMs + 1);
        world.trash.set(volumeId, { sizeBytes, deletedAtMs: lastMs, label });
        world.backing.delete(volumeId);
      }),
    restore: ({ volumeId }) =>
      effect(`restoreReplica ${volumeId}`, () => {
        if (world.backing.has(volumeId) && world.trash.has(volumeId))
          throw new AppError('conflict', "the volume's data is in the trash, but other data exists too");
        const sizeBytes = world.backing.get(volumeId) ?? world.trash.get(volumeId)?.sizeBytes;
        if (sizeBytes === undefined || world.emptyPool)
          throw new LostDataError("the volume's data is no longer in the trash");
        world.backing.set(volumeId, sizeBytes);
        world.trash.delete(volumeId);
      }),
    purge: ({ volumeId }) =>
      effect(`purge ${volumeId}`, () => {
        if (!world.trash.delete(volumeId)) return;
        world.formatted.delete(volumeId);
        world.snapshots.delete(volumeId);
      }),
    awaitRelease: () => Promise.resolve(),
    findInTrash: ({ volumeId }) =>
      Promise.resolve(visible().find((one) => one.volumeId === volumeId) ?? null),
    listTrash: () => Promise.resolve(visible()),
  };
}

/** Pools in memory, on one disk. They pass the same contract as the real ones (contract/pool-contract.ts). */
import { rejectThick } from '../../src/dataplane/pools/ceph/rbd-pools.js';
import type { Claims } from '../../src/dataplane/pools/claims.js';
import { movedAway } from '../../src/dataplane/pools/move-marks.js';
import { type Pool, type TrashedReplica, LostDataError } from '../../src/dataplane/pools/pool.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import { AppError } from '../../src/errors.js';
import { createFakeMoveMarks, type MoveMarkWorld } from './move-marks.js';
import { costOfSnapshot, createFakeSnapshots, type Effect } from './snapshots.js';
import { createFakeTransfers, type TransferWorld } from './transfers.js';

/** What the pools keep. Tests change it to cause faults. */
export interface PoolWorld extends TransferWorld, MoveMarkWorld {
  /** By volume ID. */
  readonly trash: Map<string, FakeTrash>;
  readonly descriptions: Map<string, string>;
  /** IDs of volumes whose backing file somebody replaced while containers used it. */
  readonly replaced: Set<string>;
  /** True: the pool shows no data, for example because its disk is not mounted. */
  emptyPool: boolean;
  /** True: the pool is known to have a disk of its own, so an empty pool lacks it. */
  hasOwnDisk: boolean;
  fullPool: boolean;
  /**
   * What other programs occupy on the pool's disk. Of the volumes, only those in the trash take space: their
   * whole size.
   */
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
  count: () => Promise.resolve({ writtenBytes: 0, shareableBytes: 0, sharedBytes: 0 }),
  add: () => Promise.resolve({ setCopied: () => undefined, release: () => undefined }),
};

export const replacedError = (): AppError =>
  new AppError('conflict', 'the backing file was replaced while containers used it');

/**
 * Returns the same object for each name, so that tests can spy on it.
 * @param home the pool that has all data that no move has brought
 */
export function createFakePools(world: PoolWorld, effect: Effect, home = 'default'): PoolKind {
  const pools = new Map<string, Pool>();
  const kind: PoolKind = {
    names() {
      const others = [...world.incoming.values(), ...Array.from(world.moved.values(), ({ mark }) => mark)];
      return Promise.resolve([
        ...new Set([home, ...world.adoptedInto.values(), ...others.map(({ pool }) => pool)]),
      ]);
    },
    of(name) {
      const pool = pools.get(name) ?? createFakePool(name, world, effect, parts);
      pools.set(name, pool);
      return pool;
    },
  };
  const parts: Parts = {
    home,
    snapshots: createFakeSnapshots(world, effect, kind),
    transfers: createFakeTransfers(world, effect, kind),
    moveMarks: createFakeMoveMarks(world, effect),
    trash: createFakeTrash(world, effect, home),
  };
  return kind;
}

/** Returns a pool with the same data that has the properties and limits of one in Ceph. */
export function asSharedPool(pool: Pool): Pool {
  const snapshots = { ...pool.snapshots, rollsBackInPlace: true };
  delete snapshots.wipe;
  const rejectUnsupported: Pool['rejectUnsupported'] = ({ isThick }) => {
    rejectThick({ pool: pool.name, isThick });
  };
  const shared = { ...pool };
  delete shared.descriptions;
  return {
    ...shared,
    hasHost: false,
    isRemote: true,
    snapshots,
    rejectUnsupported,
    async create(ctx, replica, format) {
      rejectUnsupported(replica);
      return pool.create(ctx, replica, format);
    },
  };
}

interface Parts extends Pick<Pool, 'snapshots' | 'transfers' | 'moveMarks'> {
  readonly home: string;
  readonly trash: TrashMethods;
}

function createFakePool(name: string, world: PoolWorld, effect: Effect, parts: Parts): Pool {
  const { home, moveMarks, snapshots, transfers, trash } = parts;
  const generationOf = (volumeId: string) => world.generations.get(volumeId) ?? 1;
  const own = <T extends { readonly pool: string }>(all: readonly T[]) =>
    Promise.resolve(all.filter((one) => one.pool === name));
  const pool: Pool = {
    name,
    hasHost: true,
    isRemote: false,
    claims: noClaims,
    snapshots,
    transfers,
    moveMarks,
    descriptions: {
      list: async () =>
        world.emptyPool ? [] : (await pool.list()).filter(({ volumeId }) => world.descriptions.has(volumeId)),
      read: ({ volumeId }) => Promise.resolve(world.descriptions.get(volumeId) ?? null),
      write({ volumeId }, text) {
        if (world.backing.has(volumeId)) world.descriptions.set(volumeId, text);
        return Promise.resolve();
      },
    },
    rejectUnsupported: () => undefined,
    makeRoom: () => Promise.resolve(),
    sharesBlocks: () => Promise.resolve(world.sharesBlocks),
    estimateSnapshot: (dataBytes) => Promise.resolve(costOfSnapshot(world, dataBytes)),
    recountClaims: () => Promise.resolve(),
    async create(_ctx, { volumeId, sizeBytes }) {
      await pool.requireSpace();
      await effect(`createReplica ${volumeId}`, () => world.backing.set(volumeId, sizeBytes));
      return false;
    },
    async grow(_ctx, replica, sizeBytes) {
      const { volumeId, isThick } = replica;
      await pool.verify(replica);
      if ((world.backing.get(volumeId) ?? 0) >= sizeBytes) {
        if (sizeBytes > replica.sizeBytes && generationOf(volumeId) === replica.generation)
          world.generations.set(volumeId, replica.generation + 1);
        return generationOf(volumeId);
      }
      await pool.requireSpace();
      if (isThick && sizeBytes > DISK_BYTES) throw new AppError('no_space', `pool ${name} is too small`);
      await effect(`growReplica ${volumeId}`, () => {
        world.backing.set(volumeId, sizeBytes);
        world.generations.set(volumeId, generationOf(volumeId) + 1);
      });
      return generationOf(volumeId);
    },
    sizeOf: ({ volumeId }) => Promise.resolve(world.backing.get(volumeId) ?? null),
    async verify({ volumeId, sizeBytes, generation }) {
      await pool.requireData();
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
      await pool.verify(replica);
      await pool.requireSpace();
    },
    usage: ({ volumeId }) =>
      Promise.resolve(world.backing.has(volumeId) ? { allocatedBytes: 0, idleBytes: 0 } : null),
    allocatedBytes: async (replica) => (await pool.usage(replica))?.allocatedBytes ?? null,
    readHead: () => Promise.resolve(Buffer.alloc(4096)),
    delete: ({ volumeId }) =>
      effect(`deleteReplica ${volumeId}`, () => {
        world.backing.delete(volumeId);
        world.descriptions.delete(volumeId);
        world.incoming.delete(volumeId);
        world.trash.delete(volumeId);
        world.moved.delete(volumeId);
        world.formatted.delete(volumeId);
        world.snapshots.delete(volumeId);
      }),
    ...trash,
    listTrash: async () => own(await trash.listTrash()),
    list: () =>
      own(
        Array.from(world.backing.keys(), (volumeId) => ({
          pool: world.adoptedInto.get(volumeId) ?? home,
          volumeId,
          location: `/${volumeId}`,
        })),
      ),
    listMoved: () => own(Array.from(world.moved.values(), ({ mark }) => mark)),
    listIncoming: () =>
      own(Array.from(world.incoming, ([volumeId, incoming]) => ({ pool: incoming.pool, volumeId }))),
    disk() {
      const trashBytes = [...world.trash.values()].reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
      const freeBytes = world.fullPool ? 0 : Math.max(0, DISK_BYTES - world.otherBytes - trashBytes);
      return Promise.resolve({ id: 'disk', sizeBytes: DISK_BYTES, freeBytes, rootFreeBytes: freeBytes });
    },
    requireData: () =>
      world.emptyPool
        ? Promise.reject(new LostDataError(`pool ${name} is empty, although volumes are recorded in it`))
        : Promise.resolve(),
    requireDisk: () =>
      world.emptyPool && world.hasOwnDisk
        ? Promise.reject(new AppError('unavailable', `the disk of pool ${name} is not mounted`))
        : Promise.resolve(),
    requireSpace: () =>
      world.fullPool ? Promise.reject(new AppError('no_space', `pool ${name} is full`)) : Promise.resolve(),
  };
  return pool;
}

type TrashMethods = Pick<Pool, 'trash' | 'restore' | 'purge' | 'awaitRelease' | 'findInTrash' | 'listTrash'>;

function createFakeTrash(world: PoolWorld, effect: Effect, home: string): TrashMethods {
  const visible = (): TrashedReplica[] =>
    Array.from(world.emptyPool ? [] : world.trash, ([volumeId, { sizeBytes, deletedAtMs, label }]) => ({
      pool: home,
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
        world.descriptions.delete(volumeId);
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

/** Adds a kind of pool that all hosts reach, such as Ceph, to the pools of this host. Each call goes to the adapter of its pool. */
import type { Ctx } from '../../context.js';
import type { Access, DeviceSpec } from '../access/access.js';
import type { MoveMarks } from './move-marks.js';
import type { Snapshots } from './snapshots.js';
import type { PoolScope, Store } from './pool.js';
import type { Transfers } from './transfers.js';

/** The adapters of one kind of shared pool. Its replicas have no host and no target. */
export interface SharedPools {
  /** True if the pool with this name is of this kind. Answers from memory, and the same on all hosts. */
  readonly has: (pool: string) => boolean;
  readonly store: Store;
  /** Its devices have the kind `shared`. `observe` and `list` must not wait for the pool, because all volumes pass them. */
  readonly access: Required<Access>;
}

/** The adapters for all pools. */
export interface PoolAdapters {
  readonly store: Store;
  readonly access: Access;
  readonly isSharedPool: (pool: string) => boolean;
}

/** Returns adapters that serve the shared pools, and leave all other pools to `others`. */
export function addSharedPools(others: PoolAdapters, shared: SharedPools): PoolAdapters {
  return {
    store: combineStores(others.store, shared),
    access: combineAccess(others.access, shared),
    isSharedPool: (pool) => shared.has(pool) || others.isSharedPool(pool),
  };
}

function combineStores(others: Store, { has, store }: SharedPools): Store {
  const of = (pool: string) => (has(pool) ? store : others);
  const listAll = async <T>(scope: PoolScope | undefined, list: (one: Store) => Promise<T[]>) =>
    (await Promise.all((scope === 'host' ? [others] : [others, store]).map(list))).flat();
  return {
    snapshots: combineSnapshots((pool) => of(pool).snapshots),
    transfers: {
      ...combineTransfers((pool) => of(pool).transfers),
      list: (scope) => listAll(scope, (one) => one.transfers.list(scope)),
    },
    moveMarks: {
      ...combineMoveMarks((pool) => of(pool).moveMarks),
      list: (scope) => listAll(scope, (one) => one.moveMarks.list(scope)),
    },
    claims: {
      recount: (pool) => of(pool).claims.recount(pool),
      count: (replica) => of(replica.pool).claims.count(replica),
      add: (replica, bytes) => of(replica.pool).claims.add(replica, bytes),
    },
    create: (ctx, replica, format) => of(replica.pool).create(ctx, replica, format),
    grow: (ctx, replica, sizeBytes) => of(replica.pool).grow(ctx, replica, sizeBytes),
    sizeOf: (replica) => of(replica.pool).sizeOf(replica),
    verify: (replica) => of(replica.pool).verify(replica),
    maintain: (ctx, replica) => of(replica.pool).maintain(ctx, replica),
    usage: (replica) => of(replica.pool).usage(replica),
    allocatedBytes: (replica) => of(replica.pool).allocatedBytes(replica),
    readHead: (replica) => of(replica.pool).readHead(replica),
    delete: (replica) => of(replica.pool).delete(replica),
    trash: (replica, label) => of(replica.pool).trash(replica, label),
    restore: (replica) => of(replica.pool).restore(replica),
    purge: (replica) => of(replica.pool).purge(replica),
    awaitRelease: (ctx, pool, release) => of(pool).awaitRelease(ctx, pool, release),
    findInTrash: (replica) => of(replica.pool).findInTrash(replica),
    async listTrash(scope) {
      const all = await listAll(scope, (one) => one.listTrash(scope));
      return all.sort((one, other) => one.deletedAtMs - other.deletedAtMs);
    },
    list: (scope) => listAll(scope, (one) => one.list(scope)),
    diskOf: (pool) => of(pool).diskOf(pool),
    requirePool: (pool) => of(pool).requirePool(pool),
    requireDisk: (pool) => of(pool).requireDisk(pool),
    requireSpace: (pool) => of(pool).requireSpace(pool),
  };
}

function combineSnapshots(of: (pool: string) => Snapshots): Snapshots {
  return {
    sharesBlocks: (pool) => of(pool).sharesBlocks(pool),
    estimate: (ctx, replica) => of(replica.pool).estimate(ctx, replica),
    estimateIn: (pool, dataBytes) => of(pool).estimateIn(pool, dataBytes),
    capture: (ctx, replica, name, progress) => of(replica.pool).capture(ctx, replica, name, progress),
    commit: (ctx, replica, label) => of(replica.pool).commit(ctx, replica, label),
    keepPrivate: (ctx, replica, name, prepare) => of(replica.pool).keepPrivate(ctx, replica, name, prepare),
    discard: (replica, name) => of(replica.pool).discard(replica, name),
    list: (replica) => of(replica.pool).list(replica),
    delete: (ctx, replica, name) => of(replica.pool).delete(ctx, replica, name),
    exchangeClaim: (ctx, replica, name) => of(replica.pool).exchangeClaim(ctx, replica, name),
    prepareRollBack: (ctx, replica, name, progress) =>
      of(replica.pool).prepareRollBack(ctx, replica, name, progress),
    wipe: (ctx, replica) => of(replica.pool).wipe(ctx, replica),
    discardRollBack: (replica) => of(replica.pool).discardRollBack(replica),
    rollBack: (ctx, replica, rollback) => of(replica.pool).rollBack(ctx, replica, rollback),
    clone: (ctx, replica, source) => of(replica.pool).clone(ctx, replica, source),
  };
}

function combineTransfers(of: (pool: string) => Transfers): Omit<Transfers, 'list'> {
  return {
    offer: (ctx, replica) => of(replica.pool).offer(ctx, replica),
    send: (ctx, replica, part) => of(replica.pool).send(ctx, replica, part),
    spaceFor: (destination, offer) => of(destination.pool).spaceFor(destination, offer),
    receive: (ctx, destination, pass) => of(destination.pool).receive(ctx, destination, pass),
    adopt: (ctx, destination) => of(destination.pool).adopt(ctx, destination),
    discard: (destination) => of(destination.pool).discard(destination),
  };
}

function combineMoveMarks(of: (pool: string) => MoveMarks): Omit<MoveMarks, 'list'> {
  return {
    mark: (replica, successor) => of(replica.pool).mark(replica, successor),
    find: (replica) => of(replica.pool).find(replica),
    unmark: (replica) => of(replica.pool).unmark(replica),
    delete: (replica) => of(replica.pool).delete(replica),
    noteCutover: (replica, cutover) => of(replica.pool).noteCutover(replica, cutover),
    readCutover: (replica) => of(replica.pool).readCutover(replica),
  };
}

function combineAccess(others: Access, { has, access }: SharedPools): Access {
  const of = ({ pool }: DeviceSpec) => (has(pool) ? access : others);
  // An existing device stays with the adapter that has made it, even if the volume has moved to another pool since.
  const ofDevice = async (ctx: Ctx, volumeId: string) =>
    (await access.observe(ctx, volumeId)).state === 'absent' ? others : access;
  return {
    attach: (ctx, spec) => of(spec).attach(ctx, spec),
    fence: async (ctx, spec) => of(spec).fence?.(ctx, spec),
    grow: (ctx, spec) => of(spec).grow(ctx, spec),
    async observe(ctx, volumeId) {
      const device = await access.observe(ctx, volumeId);
      return device.state === 'absent' ? others.observe(ctx, volumeId) : device;
    },
    detach: async (ctx, volumeId, options) => (await ofDevice(ctx, volumeId)).detach(ctx, volumeId, options),
    list: async (isQuick) => [...new Set([...(await others.list(isQuick)), ...(await access.list(isQuick))])],
    isInitiatorRemoved: async (ctx, volumeId) =>
      (await ofDevice(ctx, volumeId)).isInitiatorRemoved(ctx, volumeId),
  };
}

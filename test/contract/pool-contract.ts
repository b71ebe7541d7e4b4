/** What each `Store` must do. A new adapter is complete when it passes this suite: see pool.test.ts for two examples. */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { isNearlyFull } from '../../src/dataplane/pools/pool-space.js';
import { type Store, type ReplicaKey, type Replica, LostDataError } from '../../src/dataplane/pools/pool.js';

/** A store with one empty pool, and the faults that can happen to it. The methods may return promises. */
export interface StoreUnderTest {
  readonly store: Store;
  /** Only for a store that refuses thick replicas: makes a replica take all its space, and waits until the pool counts that. */
  occupy?(replica: Replica): Promise<void>;
  /** Deletes the data of a replica behind the back of the store. */
  lose(replica: ReplicaKey): unknown;
  /** Changes the size of the data behind the back of the store. */
  truncate(replica: ReplicaKey, sizeBytes: number): unknown;
  /** Hides the whole pool, as if its disk were not mounted. */
  hidePool(): unknown;
  fillPool(): unknown;
  close(): unknown;
}

const MIB = 2 ** 20;
const leaveBlank = () => Promise.resolve(false);

export function describeStore(name: string, ctx: Ctx, start: () => StoreUnderTest, pool = 'default'): void {
  const one: Replica = {
    pool,
    volumeId: 'v111111111',
    sizeBytes: 64 * MIB,
    generation: 1,
    isThick: false,
  };
  const other: Replica = { ...one, volumeId: 'v222222222' };
  describe(`the store ${name}`, () => {
    let world: StoreUnderTest;
    let store: Store;
    beforeEach(() => {
      world = start();
      store = world.store;
    });
    afterEach(async () => {
      vi.restoreAllMocks();
      await world.close();
    });

    it('creates data of the requested size that takes almost no space, also if it is asked twice', async () => {
      expect([await store.sizeOf(one), await store.usage(one)]).toEqual([null, null]);
      expect(await store.create(ctx, one, leaveBlank)).toBe(false);
      await store.create(ctx, one, leaveBlank);
      expect(await store.sizeOf(one)).toBe(one.sizeBytes);
      expect(await store.list()).toMatchObject([{ pool: one.pool, volumeId: one.volumeId }]);
      const usage = await store.usage(one);
      expect(usage?.allocatedBytes).toBeLessThan(MIB);
      expect((await store.claims.count(one)).sharedBytes).toBe(0);
      expect([await store.allocatedBytes(one), await store.allocatedBytes(other)]).toEqual([
        usage?.allocatedBytes,
        null,
      ]);
      await store.verify(one);
      expect(await store.readHead(one)).toEqual(Buffer.alloc(4096));
      await store.maintain(ctx, one);
    });

    it('reports a file system only if it has let the caller make one', async () => {
      let wasCalled = false;
      const format = () => Promise.resolve((wasCalled = true));
      expect(await store.create(ctx, one, format)).toBe(wasCalled);
    });

    it('completes a replica whose creation was interrupted', async () => {
      await store.create(ctx, one, leaveBlank);
      await world.truncate(one, 0);
      await store.create(ctx, one, leaveBlank);
      await store.verify(one);
    });

    it('deletes only the named replica, also if it is asked twice', async () => {
      for (const replica of [one, other]) await store.create(ctx, replica, leaveBlank);
      await store.delete(one);
      await store.delete(one);
      expect(await store.sizeOf(one)).toBeNull();
      expect(await store.list()).toMatchObject([{ volumeId: other.volumeId }]);
      await store.verify(other);
    });

    it('reports lost data, and never replaces it with blank data', async () => {
      const thick = { ...one, isThick: world.occupy === undefined };
      for (const replica of [thick, other]) await store.create(ctx, replica, leaveBlank);
      await world.lose(thick);
      await expect(store.verify(thick)).rejects.toBeInstanceOf(LostDataError);
      await expect(store.maintain(ctx, thick)).rejects.toBeInstanceOf(LostDataError);
      expect(await store.sizeOf(thick)).toBeNull();
      await store.requirePool(thick.pool);
    });

    it('rejects data that is too small', async () => {
      await store.create(ctx, one, leaveBlank);
      await world.truncate(one, one.sizeBytes - MIB);
      await expect(store.verify(one)).rejects.toMatchObject({ code: 'conflict' });
    });

    it('grows data without taking space, and never makes it smaller', async () => {
      await store.create(ctx, one, leaveBlank);
      for (const mib of [2048, 2048, 128]) await store.grow(ctx, one, mib * MIB);
      expect(await store.sizeOf(one)).toBe(2048 * MIB);
      expect((await store.usage(one))?.allocatedBytes).toBeLessThan(MIB);
      await store.verify({ ...one, sizeBytes: 2048 * MIB });
    });

    it('accepts data that is larger than the records say', async () => {
      await store.create(ctx, one, leaveBlank);
      await store.grow(ctx, one, 2 * one.sizeBytes);
      await store.verify(one);
      await store.maintain(ctx, one);
    });

    it('raises the generation once for each growth, however far the records are behind', async () => {
      await store.create(ctx, one, leaveBlank);
      const generations: number[] = [];
      for (const mib of [128, 128, 256, 128]) generations.push(await store.grow(ctx, one, mib * MIB));
      expect(generations).toEqual([2, 2, 3, 3]);
      await store.trash(one, '');
      await store.restore(one);
      for (const generation of [1, 3]) await store.verify({ ...one, generation });
    });

    it('raises the generation after a growth that was interrupted before that', async () => {
      await store.create(ctx, one, leaveBlank);
      await world.truncate(one, 128 * MIB);
      expect(await store.grow(ctx, one, 128 * MIB)).toBe(2);
    });

    it('rejects data of an earlier generation than the records know', async () => {
      await store.create(ctx, one, leaveBlank);
      const recorded = { ...one, generation: 2 };
      await expect(store.verify(recorded)).rejects.toMatchObject({ code: 'conflict' });
      await expect(store.maintain(ctx, recorded)).rejects.toMatchObject({ code: 'conflict' });
      await expect(store.grow(ctx, recorded, 128 * MIB)).rejects.toMatchObject({ code: 'conflict' });
    });

    it('grows neither lost data nor data that has lost its end', async () => {
      for (const replica of [one, other]) await store.create(ctx, replica, leaveBlank);
      await world.lose(one);
      await world.truncate(other, MIB);
      await expect(store.grow(ctx, one, 128 * MIB)).rejects.toBeInstanceOf(LostDataError);
      await expect(store.grow(ctx, other, 128 * MIB)).rejects.toMatchObject({ code: 'conflict' });
      expect([await store.sizeOf(one), await store.sizeOf(other)]).toEqual([null, MIB]);
    });

    it('refuses a thick replica, or keeps its size if the pool is too small for it', async () => {
      const thick = { ...one, isThick: true };
      if (world.occupy !== undefined) {
        await expect(store.create(ctx, thick, leaveBlank)).rejects.toMatchObject({
          code: 'invalid_argument',
        });
        expect(await store.list()).toEqual([]);
        return;
      }
      await store.create(ctx, thick, leaveBlank);
      await store.grow(ctx, thick, 96 * MIB);
      await expect(store.grow(ctx, thick, 2 ** 42)).rejects.toMatchObject({ code: 'no_space' });
      expect(await store.sizeOf(thick)).toBe(96 * MIB);
    });

    it('keeps the size if the pool is full', async () => {
      await store.create(ctx, other, leaveBlank);
      await world.fillPool();
      await expect(store.grow(ctx, other, 128 * MIB)).rejects.toMatchObject({ code: 'no_space' });
      expect(await store.sizeOf(other)).toBe(other.sizeBytes);
    });

    it('tells a pool whose disk is missing from one that has its data', async () => {
      await store.create(ctx, one, leaveBlank);
      await store.requirePool(one.pool);
      await world.hidePool();
      await expect(store.requirePool(one.pool)).rejects.toBeInstanceOf(LostDataError);
      await expect(store.verify(one)).rejects.toBeInstanceOf(LostDataError);
    });

    it('keeps data in the trash, out of sight, and gives it back, also if it is asked twice', async () => {
      await store.create(ctx, one, leaveBlank);
      for (const label of ['first', 'second']) await store.trash(one, label);
      expect([await store.sizeOf(one), await store.list()]).toEqual([null, []]);
      expect(await store.listTrash()).toMatchObject([
        { volumeId: one.volumeId, label: 'first', hasData: true },
      ]);
      expect(await store.findInTrash(other)).toBeNull();
      // The pool has nothing but trash, and its disk is there all the same.
      await store.requirePool(one.pool);
      await expect(store.verify(one)).rejects.toThrow('is in the trash');
      await expect(store.verify(one)).rejects.not.toBeInstanceOf(LostDataError);
      await store.restore(one);
      await store.restore(one);
      await store.verify(one);
      expect(await store.listTrash()).toEqual([]);
    });

    it('does not choose between the data in the trash and other data in its place', async () => {
      await store.create(ctx, one, leaveBlank);
      await store.trash(one, '');
      await store.create(ctx, one, leaveBlank);
      await expect(store.restore(one)).rejects.toMatchObject({ code: 'conflict' });
      await world.lose(one);
      await store.restore(one);
      await store.verify(one);
    });

    it('purges only what is in the trash, and never restores blank data instead', async () => {
      for (const replica of [one, other]) await store.create(ctx, replica, leaveBlank);
      await store.trash(one, '');
      for (const replica of [one, one, other]) await store.purge(replica);
      await expect(store.restore(one)).rejects.toBeInstanceOf(LostDataError);
      expect([await store.sizeOf(one), await store.listTrash()]).toEqual([null, []]);
      await store.verify(other);
    });

    it('gives the space of purged data back to its disk', async () => {
      await store.create(ctx, { ...one, isThick: world.occupy === undefined }, leaveBlank);
      await world.occupy?.(one);
      await store.trash(one, '');
      const before = await store.diskOf(one.pool);
      const purgedBytes = (await store.findInTrash(one))!.allocatedBytes;
      await store.purge(one);
      await store.awaitRelease(ctx, one.pool, { before, purgedBytes });
      expect(purgedBytes).toBeGreaterThanOrEqual(one.sizeBytes);
      expect((await store.diskOf(one.pool)).freeBytes).toBeGreaterThanOrEqual(before.freeBytes + purgedBytes);
    });

    it('keeps the order of the trash when the clock goes back', async () => {
      for (const replica of [one, other]) await store.create(ctx, replica, leaveBlank);
      await store.trash(one, 'first');
      vi.spyOn(Date, 'now').mockReturnValue(Date.now() - 10 * 86_400_000);
      await store.trash(other, 'second');
      expect(await store.listTrash()).toMatchObject([{ label: 'first' }, { label: 'second' }]);
    });

    it('tells a pool without data from one without its disk', async () => {
      await store.create(ctx, one, leaveBlank);
      await store.maintain(ctx, one);
      await store.delete(one);
      await store.requireDisk(one.pool);
      await world.hidePool();
      await expect(store.requireDisk(one.pool)).rejects.toThrow(/is not mounted|has no pool/);
    });

    it('deletes data also from the trash', async () => {
      await store.create(ctx, one, leaveBlank);
      await store.trash(one, '');
      await store.delete(one);
      expect(await store.findInTrash(one)).toBeNull();
    });

    it('moves data to the trash of a full pool, and back', async () => {
      await store.create(ctx, one, leaveBlank);
      await world.fillPool();
      await store.trash(one, '');
      await store.restore(one);
      await store.verify(one);
    });

    it('creates nothing in a full pool, but still opens and deletes what is there', async () => {
      await store.create(ctx, one, leaveBlank);
      expect(isNearlyFull(await store.diskOf(one.pool))).toBe(false);
      await world.fillPool();
      expect(isNearlyFull(await store.diskOf(one.pool))).toBe(true);
      await expect(store.create(ctx, other, leaveBlank)).rejects.toMatchObject({ code: 'no_space' });
      await expect(store.maintain(ctx, one)).rejects.toMatchObject({ code: 'no_space' });
      await store.verify(one);
      await store.delete(one);
      expect(await store.list()).toEqual([]);
    });
  });
}

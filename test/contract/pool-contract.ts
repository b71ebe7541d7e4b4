/**
 * What each `Pool` must do. A new kind is complete when it passes this suite: see pool.test.ts for two
 * examples.
 */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { isNearlyFull } from '../../src/dataplane/pools/pool-space.js';
import { type Pool, type ReplicaKey, type Replica, LostDataError } from '../../src/dataplane/pools/pool.js';

/** An empty pool, and the faults that can happen to it. The methods may return promises. */
export interface PoolUnderTest {
  readonly pool: Pool;
  /**
   * Only for a pool that refuses thick replicas: makes a replica take all its space, and waits until the pool
   * counts that.
   */
  occupy?(replica: Replica): Promise<void>;
  /** Deletes the data of a replica behind the back of the pool. */
  lose(replica: ReplicaKey): unknown;
  /** Changes the size of the data behind the back of the pool. */
  truncate(replica: ReplicaKey, sizeBytes: number): unknown;
  /** Hides the whole pool, as if its disk were not mounted. */
  hidePool(): unknown;
  fillPool(): unknown;
  close(): unknown;
}

const MIB = 2 ** 20;
const leaveBlank = () => Promise.resolve(false);

export function describePool(name: string, ctx: Ctx, start: () => PoolUnderTest, poolName = 'default'): void {
  const one: Replica = {
    pool: poolName,
    volumeId: 'v111111111',
    sizeBytes: 64 * MIB,
    generation: 1,
    isThick: false,
  };
  const other: Replica = { ...one, volumeId: 'v222222222' };
  describe(`the pool ${name}`, () => {
    let world: PoolUnderTest;
    let pool: Pool;
    beforeEach(() => {
      world = start();
      pool = world.pool;
    });
    afterEach(async () => {
      vi.restoreAllMocks();
      await world.close();
    });

    it('creates data of the requested size that takes almost no space, also if it is asked twice', async () => {
      expect(await pool.sizeOf(one)).toBeNull();
      expect(await pool.usage(one)).toBeNull();
      expect(await pool.create(ctx, one, leaveBlank)).toBe(false);
      await pool.create(ctx, one, leaveBlank);
      expect(await pool.sizeOf(one)).toBe(one.sizeBytes);
      expect(await pool.list()).toMatchObject([{ pool: one.pool, volumeId: one.volumeId }]);
      const usage = await pool.usage(one);
      expect(usage?.allocatedBytes).toBeLessThan(MIB);
      expect((await pool.claims.count(one)).sharedBytes).toBe(0);
      expect(await pool.allocatedBytes(one)).toEqual(usage?.allocatedBytes);
      expect(await pool.allocatedBytes(other)).toBeNull();
      await pool.verify(one);
      expect(await pool.readHead(one)).toEqual(Buffer.alloc(4096));
      await pool.maintain(ctx, one);
    });

    it('wipes no data that other hosts may write to', () => {
      expect(pool.snapshots.wipe !== undefined).toBe(pool.hasHost);
    });

    it('reports a file system only if it has let the caller make one', async () => {
      let wasCalled = false;
      const format = () => Promise.resolve((wasCalled = true));
      expect(await pool.create(ctx, one, format)).toBe(wasCalled);
    });

    it('completes a replica whose creation was interrupted', async () => {
      await pool.create(ctx, one, leaveBlank);
      await world.truncate(one, 0);
      await pool.create(ctx, one, leaveBlank);
      await pool.verify(one);
    });

    it('deletes only the named replica, also if it is asked twice', async () => {
      for (const replica of [one, other]) await pool.create(ctx, replica, leaveBlank);
      await pool.delete(one);
      await pool.delete(one);
      expect(await pool.sizeOf(one)).toBeNull();
      expect(await pool.list()).toMatchObject([{ volumeId: other.volumeId }]);
      await pool.verify(other);
    });

    it('reports lost data, and never replaces it with blank data', async () => {
      const thick = { ...one, isThick: world.occupy === undefined };
      for (const replica of [thick, other]) await pool.create(ctx, replica, leaveBlank);
      await world.lose(thick);
      await expect(pool.verify(thick)).rejects.toBeInstanceOf(LostDataError);
      await expect(pool.maintain(ctx, thick)).rejects.toBeInstanceOf(LostDataError);
      expect(await pool.sizeOf(thick)).toBeNull();
      await pool.requireData();
    });

    it('rejects data that is too small', async () => {
      await pool.create(ctx, one, leaveBlank);
      await world.truncate(one, one.sizeBytes - MIB);
      await expect(pool.verify(one)).rejects.toMatchObject({ code: 'conflict' });
    });

    it('grows data without taking space, and never makes it smaller', async () => {
      await pool.create(ctx, one, leaveBlank);
      for (const mib of [2048, 2048, 128]) await pool.grow(ctx, one, mib * MIB);
      expect(await pool.sizeOf(one)).toBe(2048 * MIB);
      expect((await pool.usage(one))?.allocatedBytes).toBeLessThan(MIB);
      await pool.verify({ ...one, sizeBytes: 2048 * MIB });
    });

    it('accepts data that is larger than the records say', async () => {
      await pool.create(ctx, one, leaveBlank);
      await pool.grow(ctx, one, 2 * one.sizeBytes);
      await pool.verify(one);
      await pool.maintain(ctx, one);
    });

    it('raises the generation once for each growth, however far the records are behind', async () => {
      await pool.create(ctx, one, leaveBlank);
      const generations: number[] = [];
      for (const mib of [128, 128, 256, 128]) generations.push(await pool.grow(ctx, one, mib * MIB));
      expect(generations).toEqual([2, 2, 3, 3]);
      await pool.trash(one, '');
      await pool.restore(one);
      for (const generation of [1, 3]) await pool.verify({ ...one, generation });
    });

    it('raises the generation after a growth that was interrupted before that', async () => {
      await pool.create(ctx, one, leaveBlank);
      await world.truncate(one, 128 * MIB);
      expect(await pool.grow(ctx, one, 128 * MIB)).toBe(2);
    });

    it('rejects data of an earlier generation than the records know', async () => {
      await pool.create(ctx, one, leaveBlank);
      const recorded = { ...one, generation: 2 };
      await expect(pool.verify(recorded)).rejects.toMatchObject({ code: 'conflict' });
      await expect(pool.maintain(ctx, recorded)).rejects.toMatchObject({ code: 'conflict' });
      await expect(pool.grow(ctx, recorded, 128 * MIB)).rejects.toMatchObject({ code: 'conflict' });
    });

    it('grows neither lost data nor data that has lost its end', async () => {
      for (const replica of [one, other]) await pool.create(ctx, replica, leaveBlank);
      await world.lose(one);
      await world.truncate(other, MIB);
      await expect(pool.grow(ctx, one, 128 * MIB)).rejects.toBeInstanceOf(LostDataError);
      await expect(pool.grow(ctx, other, 128 * MIB)).rejects.toMatchObject({ code: 'conflict' });
      expect(await pool.sizeOf(one)).toBeNull();
      expect(await pool.sizeOf(other)).toEqual(MIB);
    });

    it('refuses a thick replica, or keeps its size if the pool is too small for it', async () => {
      const thick = { ...one, isThick: true };
      if (world.occupy !== undefined) {
        expect(() => {
          pool.rejectUnsupported(thick);
        }).toThrow('provision=thick');
        await expect(pool.create(ctx, thick, leaveBlank)).rejects.toMatchObject({
          code: 'invalid_argument',
        });
        expect(await pool.list()).toEqual([]);
        return;
      }
      pool.rejectUnsupported(thick);
      await pool.create(ctx, thick, leaveBlank);
      await pool.grow(ctx, thick, 96 * MIB);
      await expect(pool.grow(ctx, thick, 2 ** 42)).rejects.toMatchObject({ code: 'no_space' });
      expect(await pool.sizeOf(thick)).toBe(96 * MIB);
    });

    it('keeps the size if the pool is full', async () => {
      await pool.create(ctx, other, leaveBlank);
      await world.fillPool();
      await expect(pool.grow(ctx, other, 128 * MIB)).rejects.toMatchObject({ code: 'no_space' });
      expect(await pool.sizeOf(other)).toBe(other.sizeBytes);
    });

    it('keeps a description only while its data is in place, if it belongs to a host', async () => {
      const { descriptions } = pool;
      expect(descriptions !== undefined).toBe(pool.hasHost);
      if (descriptions === undefined) return;
      await descriptions.write(one, 'without data');
      expect(await descriptions.read(one)).toBeNull();
      for (const replica of [one, other]) {
        await pool.create(ctx, replica, leaveBlank);
        for (const text of ['old', replica.volumeId]) await descriptions.write(replica, text);
      }
      expect(await descriptions.list()).toHaveLength(2);
      await pool.trash(one, 'label');
      expect([await descriptions.read(one), await descriptions.read(other)]).toEqual([null, other.volumeId]);
      await pool.delete(other);
      expect([await descriptions.list(), await descriptions.read(other)]).toEqual([[], null]);
    });

    it('tells a pool whose disk is missing from one that has its data', async () => {
      await pool.create(ctx, one, leaveBlank);
      await pool.requireData();
      await world.hidePool();
      await expect(pool.requireData()).rejects.toBeInstanceOf(LostDataError);
      await expect(pool.verify(one)).rejects.toBeInstanceOf(LostDataError);
    });

    it('keeps data in the trash, out of sight, and gives it back, also if it is asked twice', async () => {
      await pool.create(ctx, one, leaveBlank);
      for (const label of ['first', 'second']) await pool.trash(one, label);
      expect(await pool.sizeOf(one)).toBeNull();
      expect(await pool.list()).toEqual([]);
      expect(await pool.listTrash()).toMatchObject([
        { volumeId: one.volumeId, label: 'first', hasData: true },
      ]);
      expect(await pool.findInTrash(other)).toBeNull();
      // The pool has nothing but trash, and its disk is there all the same.
      await pool.requireData();
      await expect(pool.verify(one)).rejects.toThrow('is in the trash');
      await expect(pool.verify(one)).rejects.not.toBeInstanceOf(LostDataError);
      await pool.restore(one);
      await pool.restore(one);
      await pool.verify(one);
      expect(await pool.listTrash()).toEqual([]);
    });

    it('does not choose between the data in the trash and other data in its place', async () => {
      await pool.create(ctx, one, leaveBlank);
      await pool.trash(one, '');
      await pool.create(ctx, one, leaveBlank);
      await expect(pool.restore(one)).rejects.toMatchObject({ code: 'conflict' });
      await world.lose(one);
      await pool.restore(one);
      await pool.verify(one);
    });

    it('purges only what is in the trash, and never restores blank data instead', async () => {
      for (const replica of [one, other]) await pool.create(ctx, replica, leaveBlank);
      await pool.trash(one, '');
      for (const replica of [one, one, other]) await pool.purge(replica);
      await expect(pool.restore(one)).rejects.toBeInstanceOf(LostDataError);
      expect(await pool.sizeOf(one)).toBeNull();
      expect(await pool.listTrash()).toEqual([]);
      await pool.verify(other);
    });

    it('gives the space of purged data back to its disk', async () => {
      await pool.create(ctx, { ...one, isThick: world.occupy === undefined }, leaveBlank);
      await world.occupy?.(one);
      await pool.trash(one, '');
      const before = await pool.disk();
      const purgedBytes = (await pool.findInTrash(one))!.allocatedBytes;
      await pool.purge(one);
      await pool.awaitRelease(ctx, { before, purgedBytes });
      expect(purgedBytes).toBeGreaterThanOrEqual(one.sizeBytes);
      expect((await pool.disk()).freeBytes).toBeGreaterThanOrEqual(before.freeBytes + purgedBytes);
    });

    it('keeps the order of the trash when the clock goes back', async () => {
      for (const replica of [one, other]) await pool.create(ctx, replica, leaveBlank);
      await pool.trash(one, 'first');
      vi.spyOn(Date, 'now').mockReturnValue(Date.now() - 10 * 86_400_000);
      await pool.trash(other, 'second');
      expect(await pool.listTrash()).toMatchObject([{ label: 'first' }, { label: 'second' }]);
    });

    it('tells a pool without data from one without its disk', async () => {
      await pool.create(ctx, one, leaveBlank);
      await pool.maintain(ctx, one);
      await pool.delete(one);
      await pool.requireDisk();
      await world.hidePool();
      await expect(pool.requireDisk()).rejects.toThrow(/is not mounted|has no pool/);
    });

    it('deletes data also from the trash', async () => {
      await pool.create(ctx, one, leaveBlank);
      await pool.trash(one, '');
      await pool.delete(one);
      expect(await pool.findInTrash(one)).toBeNull();
    });

    it('moves data to the trash of a full pool, and back', async () => {
      await pool.create(ctx, one, leaveBlank);
      await world.fillPool();
      await pool.trash(one, '');
      await pool.restore(one);
      await pool.verify(one);
    });

    it('creates nothing in a full pool, but still opens and deletes what is there', async () => {
      await pool.create(ctx, one, leaveBlank);
      expect(isNearlyFull(await pool.disk())).toBe(false);
      await world.fillPool();
      expect(isNearlyFull(await pool.disk())).toBe(true);
      await expect(pool.create(ctx, other, leaveBlank)).rejects.toMatchObject({ code: 'no_space' });
      await expect(pool.maintain(ctx, one)).rejects.toMatchObject({ code: 'no_space' });
      await pool.verify(one);
      await pool.delete(one);
      expect(await pool.list()).toEqual([]);
    });
  });
}

/** What the `MoveMarks` of each store must do. See pool.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Replica, Store } from '../../src/dataplane/pools/pool.js';
import type { StoreUnderTest } from './pool-contract.js';

export function describeMoveMarks(
  name: string,
  ctx: Ctx,
  start: () => StoreUnderTest,
  pool = 'default',
): void {
  const one: Replica = { pool, volumeId: 'v111111111', sizeBytes: 2 ** 26, generation: 1, isThick: false };
  const successor = { node: 'AB:CD-ef_1.x', pool: 'fast-2.b', generation: 2 };
  const marked = { pool, volumeId: one.volumeId, successor };
  describe(`the marks of moves ${name}`, () => {
    let world: StoreUnderTest;
    let store: Store;
    beforeEach(async () => {
      world = start();
      store = world.store;
      await store.create(ctx, one, () => Promise.resolve(false));
    });
    afterEach(async () => {
      await world.close();
    });

    it('hides marked data, also in a full pool, and keeps the first mark', async () => {
      expect(await store.moveMarks.find(one)).toBeNull();
      await world.fillPool();
      await store.moveMarks.mark(one, successor);
      await store.moveMarks.mark(one, { ...successor, generation: 3 });
      expect([await store.moveMarks.find(one), await store.moveMarks.list()]).toEqual([marked, [marked]]);
      expect(await store.sizeOf(one)).toBeNull();
      await expect(store.verify(one)).rejects.toThrow('its data here may be outdated');
    });

    it('makes the data usable again, with the generation that is asked for', async () => {
      await store.moveMarks.mark(one, successor);
      await store.moveMarks.unmark({ ...one, generation: 3 });
      await store.moveMarks.unmark({ ...one, generation: 4 });
      await store.verify({ ...one, generation: 3 });
      await expect(store.verify({ ...one, generation: 4 })).rejects.toMatchObject({ code: 'conflict' });
      expect(await store.moveMarks.list()).toEqual([]);
    });

    it('takes the mark of one volume for that of no other', async () => {
      const other = { ...one, volumeId: 'v222222222' };
      await store.moveMarks.mark(one, successor);
      expect(await store.moveMarks.find(other)).toBeNull();
      await store.moveMarks.delete(other);
      expect(await store.moveMarks.list()).toEqual([marked]);
    });

    it('deletes only marked data', async () => {
      await store.moveMarks.delete(one);
      await store.verify(one);
      await store.moveMarks.mark(one, successor);
      await store.moveMarks.delete(one);
      expect([await store.moveMarks.list(), await store.list()]).toEqual([[], []]);
    });

    it('keeps the note of a cutover until the data has a mark', async () => {
      expect(await store.moveMarks.readCutover(one)).toBeNull();
      await store.moveMarks.noteCutover(one, { node: 'two', generation: 1 });
      expect(await store.moveMarks.readCutover(one)).toEqual({ node: 'two', generation: 1 });
      await store.moveMarks.mark(one, successor);
      expect(await store.moveMarks.readCutover(one)).toBeNull();
    });
  });
}

/** What the `MoveMarks` of each pool must do. See pool.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Replica, Pool } from '../../src/dataplane/pools/pool.js';
import type { PoolUnderTest } from './pool-contract.js';

export function describeMoveMarks(
  name: string,
  ctx: Ctx,
  start: () => PoolUnderTest,
  poolName = 'default',
): void {
  const one: Replica = {
    pool: poolName,
    volumeId: 'v111111111',
    sizeBytes: 2 ** 26,
    generation: 1,
    isThick: false,
  };
  const successor = { node: 'AB:CD-ef_1.x', pool: 'fast-2.b', generation: 2 };
  const marked = { pool: poolName, volumeId: one.volumeId, successor };
  describe(`the marks of moves ${name}`, () => {
    let world: PoolUnderTest;
    let pool: Pool;
    beforeEach(async () => {
      world = start();
      pool = world.pool;
      await pool.create(ctx, one, () => Promise.resolve(false));
    });
    afterEach(async () => {
      await world.close();
    });

    it('hides marked data, also in a full pool, and keeps the first mark', async () => {
      expect(await pool.moveMarks.find(one)).toBeNull();
      await world.fillPool();
      await pool.moveMarks.mark(one, successor);
      await pool.moveMarks.mark(one, { ...successor, generation: 3 });
      expect(await pool.moveMarks.find(one)).toEqual(marked);
      expect(await pool.listMoved()).toEqual([marked]);
      expect(await pool.sizeOf(one)).toBeNull();
      await expect(pool.verify(one)).rejects.toThrow('its data here may be outdated');
    });

    it('makes the data usable again, with the generation that is asked for', async () => {
      await pool.moveMarks.mark(one, successor);
      await pool.moveMarks.unmark({ ...one, generation: 3 });
      await pool.moveMarks.unmark({ ...one, generation: 4 });
      await pool.verify({ ...one, generation: 3 });
      await expect(pool.verify({ ...one, generation: 4 })).rejects.toMatchObject({ code: 'conflict' });
      expect(await pool.listMoved()).toEqual([]);
    });

    it('takes the mark of one volume for that of no other', async () => {
      const other = { ...one, volumeId: 'v222222222' };
      await pool.moveMarks.mark(one, successor);
      expect(await pool.moveMarks.find(other)).toBeNull();
      await pool.moveMarks.delete(other);
      expect(await pool.listMoved()).toEqual([marked]);
    });

    it('deletes only marked data', async () => {
      await pool.moveMarks.delete(one);
      await pool.verify(one);
      await pool.moveMarks.mark(one, successor);
      await pool.moveMarks.delete(one);
      expect(await pool.listMoved()).toEqual([]);
      expect(await pool.list()).toEqual([]);
    });

    it('keeps the note of a cutover until the data has a mark', async () => {
      expect(await pool.moveMarks.readCutover(one)).toBeNull();
      await pool.moveMarks.noteCutover(one, { node: 'two', generation: 1 });
      expect(await pool.moveMarks.readCutover(one)).toEqual({ node: 'two', generation: 1 });
      await pool.moveMarks.mark(one, successor);
      expect(await pool.moveMarks.readCutover(one)).toBeNull();
    });
  });
}

/** What the `Transfers` of each pool must do. See snapshots.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Replica } from '../../src/dataplane/pools/pool.js';
import type { Pass } from '../../src/dataplane/pools/transfers.js';
import { ignore, labelOf, type SnapshotsUnderTest } from './snapshots-contract.js';

const MIB = 2 ** 20;

/** `start` returns the pool that has the data, and the one that receives it. */
export function describeTransfers(
  title: string,
  ctx: Ctx,
  start: () => [SnapshotsUnderTest, SnapshotsUnderTest],
): void {
  describe(`the transfers ${title}`, () => {
    let from: SnapshotsUnderTest;
    let to: SnapshotsUnderTest;
    let source: Replica;
    let moved: Replica;
    beforeEach(async () => {
      [from, to] = start();
      source = {
        pool: from.pool.name,
        volumeId: 'v333333333',
        sizeBytes: 4 * MIB,
        generation: 1,
        isThick: false,
      };
      moved = { ...source, pool: to.pool.name, generation: 2 };
      await from.pool.create(ctx, source, () => Promise.resolve(false));
      await from.write(source, 'first');
    });
    afterEach(async () => {
      await from.pool.delete(source);
      await to.pool.delete(moved);
    });

    async function pass(isLast: boolean, more: Partial<Pass> = {}, pool = to.pool) {
      return pool.transfers.receive(ctx, moved, {
        offer: await from.pool.transfers.offer(ctx, source),
        connect: (caller, part) => from.pool.transfers.send(caller, source, part),
        isLast,
        progress: ignore,
        ...more,
      });
    }
    const adopt = () => to.pool.transfers.adopt(ctx, moved);
    const incoming = () => to.pool.listIncoming();
    /** The snapshot has its content as its name, unless it gets another one. */
    async function take(content: string, name = content) {
      await from.write(source, content);
      await from.pool.snapshots.capture(ctx, source, name, ignore);
      return from.pool.snapshots.commit(ctx, source, labelOf(name, { operation: content, project: 'shop' }));
    }
    async function contentOf(name: string) {
      const clone = { ...moved, volumeId: 'v444444444' };
      await to.pool.snapshots.clone(ctx, clone, { origin: moved, name, progress: ignore });
      const text = await to.read(clone);
      await to.pool.delete(clone);
      return text;
    }

    it('copy while the data is written, then only the changes, and show nothing until the adoption', async () => {
      const reports: number[][] = [];
      const writer = await from.use(source);
      const first = await pass(false, { progress: (done, total) => reports.push([done, total]) });
      expect(first.sentBytes).toBeGreaterThan(0);
      expect(reports.at(-1)![0]).toBe(reports.at(-1)![1]);
      await expect(adopt()).rejects.toMatchObject({ code: 'not_found' });
      await expect(pass(true)).rejects.toMatchObject({ code: 'in_use' });
      await writer[Symbol.asyncDispose]();
      expect((await pass(false, {}, to.restart())).sentBytes).toBe(0);

      await from.write(source, 'last');
      expect(await pass(true)).toMatchObject({ sizeBytes: source.sizeBytes, generation: 2 });
      expect(await to.pool.sizeOf(moved)).toBeNull();
      expect(await to.pool.list()).toEqual([]);
      expect(await incoming()).toEqual([{ pool: to.pool.name, volumeId: moved.volumeId }]);

      await to.restart().transfers.adopt(ctx, moved);
      await adopt();
      await to.pool.transfers.discard(moved);
      await to.pool.verify(moved);
      expect(await from.read(source)).toBe('last');
      expect(await to.read(moved)).toBe('last');
      expect(await incoming()).toEqual([]);
      await expect(pass(false)).rejects.toMatchObject({ code: 'conflict' });
    });

    it('take the snapshots and the size along, as they are at the last pass', async () => {
      await take('kept');
      await take('deleted');
      await take('replaced', 'again');
      await pass(false);
      for (const name of ['deleted', 'again']) await from.pool.snapshots.delete(ctx, source, name);
      const generation = await from.pool.grow(ctx, source, 6 * MIB);
      await take('again');
      await from.write(source, 'live');
      expect(await pass(true)).toMatchObject({ sizeBytes: 6 * MIB, generation: generation + 1 });
      expect(await to.pool.snapshots.list(moved)).toEqual([]);
      await adopt();

      moved = { ...moved, sizeBytes: 6 * MIB, generation: generation + 1 };
      await to.pool.verify(moved);
      const wanted = (await from.pool.snapshots.list(source)).map((snapshot) => ({
        ...snapshot,
        allocatedBytes: expect.any(Number) as number,
        isCopy: !to.sharesBlocks,
      }));
      expect(await to.pool.snapshots.list(moved)).toEqual(wanted);
      expect(await contentOf('kept')).toBe('kept');
      expect(await contentOf('again')).toBe('again');
      expect(await to.read(moved)).toBe('live');
    });

    it('adopt nothing after a pass that has failed', async () => {
      await pass(true);
      const offer = await from.pool.transfers.offer(ctx, source);
      await from.pool.grow(ctx, source, 6 * MIB);
      await expect(pass(true, { offer })).rejects.toMatchObject({ code: 'conflict' });
      await expect(adopt()).rejects.toMatchObject({ code: 'not_found' });
    });

    it('need no more space for what has arrived, stop in a full pool, and can be discarded there', async () => {
      const offer = await from.pool.transfers.offer(ctx, source);
      const needed = async () => (await to.pool.transfers.spaceFor(moved, offer)).copyBytes;
      expect(await needed()).toBe(offer.dataBytes);
      const { sentBytes } = await pass(false);
      expect(sentBytes).toBeGreaterThan(0);
      // Whole chunks travel, but a file stores only their blocks with data. The text of `write` lies in two
      // blocks.
      expect(await needed()).toBeLessThanOrEqual(Math.max(0, offer.dataBytes - 2 * 4096));
      expect(await needed()).toBeGreaterThanOrEqual(Math.max(0, offer.dataBytes - sentBytes));
      await using _ = await to.fillPool();
      await expect(pass(true)).rejects.toMatchObject({ code: 'no_space' });
      await to.pool.transfers.discard(moved);
      expect(await incoming()).toEqual([]);
    });

    it('never replace or delete data that has appeared in the pool meanwhile', async () => {
      await pass(true);
      await to.pool.create(ctx, moved, () => Promise.resolve(false));
      await to.write(moved, 'other');
      await expect(adopt()).rejects.toMatchObject({ code: 'conflict' });
      expect(await to.read(moved)).toBe('other');
      expect((await incoming()).length).toBe(1);
      await to.pool.delete(moved);
      expect(await incoming()).toEqual([]);
    });
  });
}

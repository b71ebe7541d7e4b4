/** What the `Snapshots` of each pool must do. See snapshots.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { SnapshotLabel } from '../../src/dataplane/pools/snapshots.js';
import type { Replica, ReplicaKey, Pool } from '../../src/dataplane/pools/pool.js';

/** A pool, and what can happen to its data. `write` may return a promise. */
export interface SnapshotsUnderTest {
  readonly pool: Pool;
  readonly sharesBlocks: boolean;

  /** Writes a short text into the data, as a container would. */
  write(replica: ReplicaKey, text: string): unknown;
  read(replica: ReplicaKey): string | Promise<string>;
  /** Gives the data a writer, until the result is disposed of. */
  use(replica: ReplicaKey): Promise<AsyncDisposable>;
  /** Takes all space of the pool, until the result is disposed of. */
  fillPool(): Disposable | Promise<AsyncDisposable>;
  /** Returns the pool after a restart of the plugin. */
  restart(): Pool;
}

const MIB = 2 ** 20;
export const ignore = (): void => undefined;

export const labelOf = (name: string, more: Partial<SnapshotLabel> = {}): SnapshotLabel => ({
  name,
  kind: 'manual',
  createdAt: '2026-01-02T03:04:05.000Z',
  operation: `op-${name}`,
  ...more,
});

export function describeSnapshots(title: string, ctx: Ctx, start: () => SnapshotsUnderTest): void {
  describe(`the snapshots ${title}`, () => {
    let world: SnapshotsUnderTest;
    let pool: Pool;
    let one: Replica;
    let other: Replica;
    beforeEach(async () => {
      world = start();
      pool = world.pool;
      one = { pool: pool.name, volumeId: 'v111111111', sizeBytes: 8 * MIB, generation: 1, isThick: false };
      other = { ...one, volumeId: 'v222222222' };
      await pool.create(ctx, one, () => Promise.resolve(false));
    });
    afterEach(async () => {
      for (const replica of [one, other]) await pool.delete(replica);
    });

    /** The snapshot has its name as its content. */
    async function take(name: string, more?: Partial<SnapshotLabel>) {
      await world.write(one, name);
      await pool.snapshots.capture(ctx, one, name, ignore);
      return pool.snapshots.commit(ctx, one, labelOf(name, more));
    }
    const names = async (replica = one) => (await pool.snapshots.list(replica)).map(({ name }) => name);
    const rollBack = (name: string, kept = 'kept', replica = one) =>
      pool.snapshots.rollBack(ctx, replica, {
        name,
        kept: labelOf(kept, { kind: 'rollback' }),
        progress: ignore,
      });
    const clone = (name: string, replica = other) =>
      pool.snapshots.clone(ctx, replica, { origin: one, name, progress: ignore });
    async function contentOf(name: string, sizeBytes = one.sizeBytes) {
      await clone(name, { ...other, sizeBytes });
      const text = await world.read(other);
      await pool.delete(other);
      return text;
    }

    it('keep a private copy that no list shows, and that leaves the name free', async () => {
      await pool.snapshots.capture(ctx, one, 'private', ignore);
      const copy = await pool.snapshots.keepPrivate(ctx, one, 'private');
      expect(await names()).toEqual([]);
      await expect(pool.snapshots.commit(ctx, one, labelOf('private'))).rejects.toMatchObject({
        code: 'not_found',
      });
      await take('private');
      await copy[Symbol.asyncDispose]();
      expect(await contentOf('private')).toBe('private');
    });

    it('say what a snapshot costs', async () => {
      await world.write(one, 'data');
      expect(await pool.sharesBlocks()).toBe(world.sharesBlocks);
      const cost = await pool.snapshots.estimate(ctx, one);
      expect(cost.isInstant).toEqual(world.sharesBlocks);
      expect(cost.copyBytes === 0).toEqual(world.sharesBlocks);
      expect(cost.copyBytes).toBeLessThanOrEqual(one.sizeBytes);
      await expect(pool.snapshots.estimate(ctx, other)).rejects.toMatchObject({ code: 'unavailable' });
    });

    it('keep the data as it was at the capture, and show it only after the commit', async () => {
      await world.write(one, 'at the capture');
      const reports: number[][] = [];
      await pool.snapshots.capture(ctx, one, 'a', (done, total) => reports.push([done, total]));
      await world.write(one, 'later');
      expect(await names()).toEqual([]);
      const label = labelOf('a', {
        kind: 'schedule',
        periods: ['daily'],
        project: 'shop',
        fileSystemBytes: 7,
      });
      const snapshot = await pool.snapshots.commit(ctx, one, label);
      expect(snapshot).toMatchObject({ ...label, sizeBytes: one.sizeBytes, isCopy: !world.sharesBlocks });
      expect(await world.restart().snapshots.list(one)).toEqual([snapshot]);
      expect(await pool.snapshots.list(one, snapshot.name)).toEqual([snapshot]);
      expect(await pool.snapshots.list(one, 'other')).toEqual([]);
      expect(await contentOf('a')).toBe('at the capture');
      expect(await world.read(one)).toBe('later');
      expect(reports.at(-1)![0]).toBe(reports.at(-1)![1]);
    });

    it('are in the order of their commits, even if the clock is set back', async () => {
      await take('c', { createdAt: '2030-01-01T00:00:00Z' });
      await take('a', { createdAt: '2020-01-01T00:00:00Z' });
      await pool.snapshots.capture(ctx, one, 'x', ignore);
      await pool.snapshots.capture(ctx, one, 'b', ignore);
      await Promise.all(['b', 'x'].map((name) => pool.snapshots.commit(ctx, one, labelOf(name))));
      expect((await names()).slice(0, 2)).toEqual(['c', 'a']);
      await pool.snapshots.delete(ctx, one, 'a');
      await take('a');
      expect((await names()).at(-1)).toBe('a');
      expect(await names()).toHaveLength(4);
    });

    it('accept a repeated commit, but never give a name to a second snapshot', async () => {
      const snapshot = await take('a');
      expect(await pool.snapshots.commit(ctx, one, labelOf('a'))).toEqual(snapshot);
      await world.write(one, 'other');
      await pool.snapshots.capture(ctx, one, 'a', ignore);
      const second = pool.snapshots.commit(ctx, one, labelOf('a', { operation: 'another' }));
      await expect(second).rejects.toMatchObject({ code: 'conflict' });
      await pool.snapshots.discard(one, 'a');
      expect(await contentOf('a')).toBe('a');
    });

    it('commit only the last capture, and none that was discarded or is from before a restart', async () => {
      await world.write(one, 'first');
      await pool.snapshots.capture(ctx, one, 'a', ignore);
      await take('a');
      expect(await contentOf('a')).toBe('a');
      for (const name of ['b', 'c']) await pool.snapshots.capture(ctx, one, name, ignore);
      await pool.snapshots.discard(one, 'b');
      await expect(pool.snapshots.commit(ctx, one, labelOf('b'))).rejects.toMatchObject({
        code: 'not_found',
      });
      pool = world.restart();
      await expect(pool.snapshots.commit(ctx, one, labelOf('c'))).rejects.toMatchObject({
        code: 'not_found',
      });
    });

    it('delete one snapshot, also twice, and leave the others', async () => {
      for (const name of ['a', 'b']) await take(name);
      await pool.snapshots.delete(ctx, one, 'a');
      await pool.snapshots.delete(ctx, one, 'a');
      expect(await names()).toEqual(['b']);
      expect(await contentOf('b')).toBe('b');
      expect(await world.read(one)).toBe('b');
    });

    it('take nothing in a full pool, but can be deleted there', async () => {
      await take('a');
      await using _ = await world.fillPool();
      await expect(take('b')).rejects.toMatchObject({ code: 'no_space' });
      await expect(clone('a')).rejects.toMatchObject({ code: 'no_space' });
      expect(await pool.sizeOf(other)).toBeNull();
      await pool.snapshots.delete(ctx, one, 'a');
      expect(await names()).toEqual([]);
    });

    it('go to the trash with their replica and come back, and end with its purge or deletion', async () => {
      await take('a');
      await pool.purge(one);
      await pool.trash(one, '');
      expect(await names()).toEqual(['a']);
      expect(await pool.list()).toEqual([]);
      await pool.restore(one);
      expect(await contentOf('a')).toBe('a');
      await pool.trash(one, '');
      await pool.purge(one);
      expect(await names()).toEqual([]);
      await pool.create(ctx, one, () => Promise.resolve(false));
      await take('b');
      await pool.delete(one);
      expect(await names()).toEqual([]);
      expect(await pool.list()).toEqual([]);
    });

    it('roll back, keep the replaced data as the newest snapshot, and raise the generation', async () => {
      for (const name of ['a', 'b']) await take(name);
      await world.write(one, 'newest');
      expect(await rollBack('a')).toBe(2);
      await pool.verify({ ...one, generation: 2 });
      expect(await world.read(one)).toBe('a');
      expect(await names()).toEqual(['a', 'b', 'kept']);
      await world.write(one, 'after the rollback');
      expect(await contentOf('a')).toBe('a');
      expect(await contentOf('kept')).toBe('newest');
      expect(await rollBack('kept', 'again', { ...one, generation: 2 })).toBe(3);
      expect(await world.read(one)).toBe('newest');
      expect(await contentOf('again')).toBe('after the rollback');
    });

    it('change nothing if a rollback is repeated, whichever generation the records have', async () => {
      await take('a');
      await rollBack('a');
      await world.write(one, 'after the rollback');
      pool = world.restart();
      expect(await rollBack('a')).toBe(2);
      expect(await rollBack('a', 'kept', { ...one, generation: 2 })).toBe(2);
      expect(await world.read(one)).toBe('after the rollback');
      expect(await names()).toEqual(['a', 'kept']);
    });

    it('refuse a rollback with a writer, without the snapshot, or with a name that is taken', async () => {
      for (const name of ['a', 'b']) await take(name);
      {
        await using _ = await world.use(one);
        await expect(rollBack('a')).rejects.toMatchObject({ code: 'in_use' });
      }
      await expect(rollBack('missing')).rejects.toMatchObject({ code: 'not_found' });
      const kept = labelOf('b', { operation: 'another' });
      const taken = pool.snapshots.rollBack(ctx, one, { name: 'a', kept, progress: ignore });
      await expect(taken).rejects.toMatchObject({ code: 'conflict' });
      expect(await world.read(one)).toBe('b');
      expect(await names()).toEqual(['a', 'b']);
    });

    it('prepare a rollback while a writer goes on, and then copy nothing more', async () => {
      await take('a');
      {
        await using _ = await world.use(one);
        await pool.snapshots.prepareRollBack(ctx, one, 'a', ignore);
        await world.write(one, 'the last write');
        await expect(rollBack('a')).rejects.toMatchObject({ code: 'in_use' });
      }
      expect(await names()).toEqual(['a']);
      const progress = () => expect.unreachable('the data is copied again');
      await pool.snapshots.rollBack(ctx, one, { name: 'a', kept: labelOf('kept'), progress });
      expect(await world.read(one)).toBe('a');
      expect(await contentOf('kept')).toBe('the last write');
    });

    it('predict that writers wait long for much data only if it is copied', async () => {
      const { isInstant, holdMs } = await pool.estimateSnapshot(2 ** 40);
      expect({ isInstant, isLong: holdMs > 1000 }).toEqual({
        isInstant: world.sharesBlocks,
        isLong: !world.sharesBlocks,
      });
    });

    it('exchange the data with a snapshot in a full pool, in both directions, except in Ceph', async () => {
      const exchange = (name: string, keepAs: string, replica: Replica) => {
        const kept = labelOf(keepAs, { kind: 'rollback', exchangedWith: { name, fileSystemBytes: MIB } });
        return pool.snapshots.rollBack(ctx, replica, { name, kept, progress: ignore });
      };
      for (const name of ['a', 'b']) await take(name);
      expect(await pool.snapshots.exchangeClaim(ctx, one, 'a')).toBe(
        pool.snapshots.rollsBackInPlace ? null : 0,
      );
      if (pool.snapshots.rollsBackInPlace) return;
      await expect(pool.snapshots.exchangeClaim(ctx, one, 'missing')).rejects.toMatchObject({
        code: 'not_found',
      });
      const larger = { ...one, sizeBytes: 16 * MIB, generation: await pool.grow(ctx, one, 16 * MIB) };
      await world.write(one, 'live');
      await using _ = await world.fillPool();

      const generation = await exchange('a', 'kept', larger);
      await pool.verify({ ...larger, generation });
      expect(await world.read(one)).toBe('a');
      expect(await names()).toEqual(['b', 'kept']);
      expect((await pool.snapshots.list(one)).at(-1)?.exchangedWith).toEqual({
        name: 'a',
        fileSystemBytes: MIB,
      });
      await world.write(one, 'after a');
      expect(await exchange('a', 'kept', larger), 'a repeated step').toBe(generation);

      await exchange('kept', 'second', { ...larger, generation });
      expect(await world.read(one)).toBe('live');
      await exchange('second', 'third', { ...larger, generation: generation + 1 });
      expect(await world.read(one)).toBe('after a');
      expect(await names()).toEqual(['b', 'third']);
    });

    it('give a clone no data if the check of its first bytes refuses them', async () => {
      await take('a');
      const check = (head: Buffer) => Promise.reject(new Error(`refused ${String(head.length)} bytes`));
      const cloning = pool.snapshots.clone(ctx, other, { origin: one, name: 'a', progress: ignore, check });
      await expect(cloning).rejects.toThrow('refused 4096 bytes');
      expect(await pool.sizeOf(other)).toBeNull();
      expect(await contentOf('a')).toBe('a');
    });

    it('wipe only data that nobody uses, and can still roll it back', async () => {
      if (pool.snapshots.wipe === undefined) return;
      await take('a');
      {
        await using _ = await world.use(one);
        await expect(pool.snapshots.wipe(ctx, one)).rejects.toMatchObject({ code: 'in_use' });
      }
      await pool.snapshots.wipe(ctx, one);
      await pool.verify(one);
      expect(await world.read(one)).not.toBe('a');
      await rollBack('a');
      expect(await world.read(one)).toBe('a');
    });

    it('do not use prepared data of another snapshot, even if that had the same name', async () => {
      await take('a');
      await pool.snapshots.prepareRollBack(ctx, one, 'a', ignore);
      await pool.snapshots.delete(ctx, one, 'a');
      await world.write(one, 'the second a');
      await pool.snapshots.capture(ctx, one, 'a', ignore);
      await pool.snapshots.commit(ctx, one, labelOf('a', { operation: 'another' }));
      await take('b');
      await rollBack('a');
      expect(await world.read(one)).toBe('the second a');
    });

    it('keep the present size in a rollback across a resize', async () => {
      await take('a');
      await pool.snapshots.prepareRollBack(ctx, one, 'a', ignore);
      const larger = { ...one, sizeBytes: 16 * MIB, generation: await pool.grow(ctx, one, 16 * MIB) };
      await pool.verify({ ...larger, generation: await rollBack('a', 'kept', larger) });
      const sizes = (await pool.snapshots.list(one)).map(({ sizeBytes }) => sizeBytes / MIB);
      expect(await pool.sizeOf(one)).toEqual(16 * MIB);
      expect(sizes).toEqual([8, 16]);
      expect(await world.read(one)).toBe('a');
    });

    it('make a clone that is independent of its origin, and is never made twice', async () => {
      await take('a');
      const larger = { ...other, sizeBytes: 16 * MIB };
      await clone('a', larger);
      await pool.verify(larger);
      await world.write(one, 'origin');
      expect(await world.read(other)).toBe('a');
      expect(await names(other)).toEqual([]);
      await world.write(other, 'clone');
      await clone('a', larger);
      expect(await world.read(one)).toBe('origin');
      await pool.delete(one);
      await clone('a', larger);
      expect(await world.read(other)).toBe('clone');
    });

    it('make no clone of a snapshot that is missing or too large', async () => {
      await take('a');
      await expect(clone('missing')).rejects.toMatchObject({ code: 'not_found' });
      await expect(clone('a', { ...other, sizeBytes: 4 * MIB })).rejects.toMatchObject({
        code: 'invalid_argument',
      });
      expect(await pool.list()).toMatchObject([{ volumeId: one.volumeId }]);
    });
  });
}

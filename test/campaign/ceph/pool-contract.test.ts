/** A pool in a real Ceph passes the same suites as a file pool. */
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Replica, Pool } from '../../../src/dataplane/pools/pool.js';
import { type FailPoint, hookFailPoints } from '../../../src/lib/fail-points.js';
import { startFiles } from '../../contract/file-pools.js';
import { describeMoveMarks } from '../../contract/move-marks-contract.js';
import {
  describeSnapshots,
  ignore,
  labelOf,
  type SnapshotsUnderTest,
} from '../../contract/snapshots-contract.js';
import { describePool, type PoolUnderTest } from '../../contract/pool-contract.js';
import { describeTransfers } from '../../contract/transfers-contract.js';
import { RBD_POOL } from '../../support/ceph.js';
import { waitFor } from '../../support/exec.js';
import { CEPH_POOLS, RbdHost } from '../../support/rbd-host.js';
import { PoolHost } from '../../support/real-pools.js';

const MIB = 2 ** 20;
/** Less than the reserve of a pool. */
const FULL = 100 * MIB;

const host = new RbdHost();
const files = new PoolHost();
const { ctx } = host;

beforeAll(() => {
  files.addPool('xfs', 'xfs');
});

async function deleteAll(): Promise<void> {
  const pools = host.startPools();
  for (const pool of CEPH_POOLS.map((name) => pools.of(name)))
    for (const replica of [...(await pool.list()), ...(await pool.listTrash())]) await pool.delete(replica);
}

function startPool(): PoolUnderTest {
  const pool = host.startPools().of('ceph');
  const rename = (from: string, to: string) => host.server.ceph('osd', 'pool', 'rename', from, to);
  const faults = new AsyncDisposableStack();
  const setQuota = (bytes: number) => {
    faults.defer(() => host.setQuota('ceph', 0));
    return host.setQuota('ceph', bytes);
  };
  faults.defer(deleteAll);
  return {
    pool,
    async occupy(replica) {
      await setQuota(4 * replica.sizeBytes);
      await host.run(replica, `write 0 ${String(replica.sizeBytes)}`);
      await waitFor(
        'Ceph counts the data',
        async () => (await pool.disk()).freeBytes <= 3 * replica.sizeBytes,
      );
    },
    lose: (replica) => host.server.rbd('rm', host.specOf(replica)),
    truncate: (replica, bytes) =>
      host.server.rbd('resize', '--allow-shrink', `--size=${String(bytes)}B`, host.specOf(replica)),
    hidePool() {
      faults.defer(async () => {
        await rename('hidden', RBD_POOL);
      });
      return rename(RBD_POOL, 'hidden');
    },
    fillPool: () => setQuota(FULL),
    close: () => faults.disposeAsync(),
  };
}

function startSnapshots(pool = 'ceph'): SnapshotsUnderTest {
  return {
    pool: host.startPools().of(pool),
    sharesBlocks: true,
    write: (replica, text) => host.write(replica, text),
    read: (replica) => host.read(replica),
    use: (replica) => host.use(replica),
    async fillPool() {
      await host.setQuota(pool, FULL);
      return { [Symbol.asyncDispose]: () => host.setQuota(pool, 0) };
    },
    restart: () => host.startPools().of(pool),
  };
}

describePool('in Ceph', ctx, startPool, 'ceph');
describeMoveMarks('in Ceph', ctx, startPool, 'ceph');
describeSnapshots('in a namespace of Ceph', ctx, () => startSnapshots('other'));
describeTransfers('into Ceph', ctx, () => [startFiles(files, 'xfs'), startSnapshots()]);
describeTransfers('out of Ceph', ctx, () => [startSnapshots('other'), startFiles(files, 'xfs')]);

describe('only in Ceph', () => {
  const one: Replica = {
    pool: 'ceph',
    volumeId: 'v555555555',
    sizeBytes: 8 * MIB,
    generation: 1,
    isThick: false,
  };

  /** Creates the replica with the snapshot `a`. */
  async function start(pools = host.startPools()): Promise<Pool> {
    const pool = pools.of('ceph');
    onTestFinished(deleteAll);
    await pool.create(ctx, one, () => Promise.resolve(false));
    await host.write(one, 'a');
    await pool.snapshots.capture(ctx, one, 'a', ignore);
    await pool.snapshots.commit(ctx, one, labelOf('a'));
    return pool;
  }

  it('a writer keeps its lock while its image gets a snapshot, loses one, and grows', async () => {
    const pool = await start();
    await using _ = await host.use(one);
    const lock = await host.server.rbd('lock', 'ls', host.specOf(one));
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    await pool.snapshots.commit(ctx, one, labelOf('b'));
    await pool.snapshots.delete(ctx, one, 'a');
    await pool.grow(ctx, one, 16 * MIB);
    await expect(pool.trash(one, '')).rejects.toMatchObject({ code: 'in_use' });
    await expect(pool.delete(one)).rejects.toMatchObject({ code: 'in_use' });
    await host.write(one, 'later');
    expect(await host.server.rbd('lock', 'ls', host.specOf(one))).toBe(lock);
    expect(await pool.snapshots.list(one)).toMatchObject([{ name: 'b' }]);
  });

  it('an image in the middle of a rollback gets no writer, until the rollback is repeated', async () => {
    const pool = await start();
    await host.write(one, 'newer');
    const rollback = { name: 'a', kept: labelOf('kept'), progress: ignore };
    onTestFinished(() => {
      hookFailPoints(null);
    });
    hookFailPoints((point) =>
      point === 'before image rollback' ? Promise.reject(new Error('crash')) : undefined,
    );
    await expect(pool.snapshots.rollBack(ctx, one, rollback)).rejects.toThrow('crash');
    hookFailPoints(null);
    await expect(host.use(one)).rejects.toThrow('in the middle of a rollback');
    await expect(pool.verify(one)).rejects.toThrow('in the middle of a rollback');
    expect(await host.startPools().of('ceph').snapshots.rollBack(ctx, one, rollback)).toBe(2);
    expect(await host.read(one)).toBe('a');
  });

  it.each<FailPoint>(['before image is closed for rollback', 'before image rollback'])(
    'a host that is suspended %s changes nothing when it wakes after another host has repeated it',
    async (point) => {
      const pool = await start();
      const [suspended, woken] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
      hookFailPoints((reached) => {
        if (reached !== point) return undefined;
        hookFailPoints(null);
        suspended.resolve(undefined);
        return woken.promise;
      });
      let isRemoved = false;
      const confirm = () => (isRemoved ? Promise.reject(new Error('removed')) : Promise.resolve());
      const late = pool.snapshots.rollBack(ctx, one, {
        name: 'a',
        kept: labelOf('late'),
        progress: ignore,
        confirm,
      });
      await Promise.race([suspended.promise, late]);
      isRemoved = true;
      await host
        .startPools('other')
        .of('ceph')
        .snapshots.rollBack(ctx, one, { name: 'a', kept: labelOf('kept'), progress: ignore });
      await host.write(one, 'a week of orders');
      woken.resolve(undefined);
      await expect(late).rejects.toThrow();
      expect(await host.read(one)).toBe('a week of orders');
    },
  );

  it('a silent writer is cut off for years, but only if no host has the volume attached', async () => {
    const pool = await start();
    host.attached.add(one.volumeId);
    onTestFinished(() => {
      host.attached.clear();
    });
    await (await host.use(one)).kill();
    const isForgotten = async () =>
      (await host.server.rbd('status', host.specOf(one))).includes('Watchers: none');
    await waitFor('Ceph has forgotten the writer', isForgotten, { everyMs: 3000 });
    await expect(pool.grow(ctx, one, 16 * MIB)).rejects.toThrow('has lost its connection to Ceph');
    await expect(pool.snapshots.delete(ctx, one, 'a')).rejects.toThrow('has lost its connection to Ceph');
    await expect(pool.snapshots.estimate(ctx, one)).rejects.toThrow('has lost its connection to Ceph');
    // This one does not look at the lock. `rbd` tries to break it, and fails only because of the long time
    // for the blocklist.
    await expect(pool.snapshots.capture(ctx, one, 'b', ignore)).rejects.toMatchObject({ code: 'in_use' });
    expect(await host.server.ceph('osd', 'blocklist', 'ls')).toBe('');
    host.attached.clear();
    await pool.grow(ctx, one, 16 * MIB);
    const [, year] = / (\d{4})-/.exec(await host.server.ceph('osd', 'blocklist', 'ls')) ?? [];
    expect(Number(year)).toBeGreaterThan(new Date().getFullYear() + 8);
  });

  it('nothing stays in Ceph after the last clone of a deleted image', async () => {
    const pool = await start();
    const clone = { ...one, volumeId: 'v666666666' };
    await pool.snapshots.clone(ctx, clone, { origin: one, name: 'a', progress: ignore });
    await pool.delete(one);
    expect(await host.read(clone)).toBe('a');
    await pool.delete(clone);
    expect(await host.server.rbd('trash', 'ls', '--all')).toBe('');
    expect((await host.server.run('rados', '-p', RBD_POOL, 'ls')).stdout).not.toMatch(/rbd_(data|header)/);
  });

  it('a clone moves with the data that it shares, and a huge image without reading its holes', async () => {
    const pools = host.startPools();
    const pool = await start(pools);
    const clone = { ...one, volumeId: 'v666666666', sizeBytes: 2 ** 40 };
    await pool.snapshots.clone(ctx, clone, { origin: one, name: 'a', progress: ignore });
    const moved = { ...clone, pool: 'other' };
    const other = pools.of('other');
    await other.transfers.receive(ctx, moved, {
      offer: await pool.transfers.offer(ctx, clone),
      connect: (caller, part) => pool.transfers.send(caller, clone, part),
      isLast: true,
      progress: ignore,
    });
    await other.transfers.adopt(ctx, moved);
    expect(await host.read(moved)).toBe('a');
    expect(await other.allocatedBytes(moved)).toEqual(4 * MIB);
  });

  it('a new process deletes the captures of the former one, but not those of another host', async () => {
    const pool = await start();
    await pool.snapshots.capture(ctx, one, 'lost', ignore);
    const other = host.startPools('other').of('ceph');
    await other.snapshots.capture(ctx, one, 'b', ignore);
    await host.startPools().of('ceph').maintain(ctx, one);
    const captures = async () => (await host.server.rbd('snap', 'ls', host.specOf(one))).match(/capture/g);
    await waitFor('one capture is left', async () => (await captures())?.length === 1);
    await other.snapshots.commit(ctx, one, labelOf('b'));
  });

  it('a Ceph that accepts no more writes still lets snapshots and images be deleted', async () => {
    const pool = await start();
    const deleted = { ...one, volumeId: 'v666666666' };
    await pool.create(ctx, deleted, () => Promise.resolve(false));
    await pool.trash(deleted, '');
    await host.setQuota('ceph', 1);
    await using _ = { [Symbol.asyncDispose]: () => host.setQuota('ceph', 0) };
    await waitFor('the pool is full', () => host.server.isFull(), { everyMs: 1000 });
    await expect(pool.trash(one, '')).rejects.toMatchObject({ code: 'no_space' });
    await pool.purge(deleted);
    await pool.snapshots.delete(ctx, one, 'a');
    await pool.delete(one);
    expect(await host.server.rbd('ls')).toBe('');
  });
});

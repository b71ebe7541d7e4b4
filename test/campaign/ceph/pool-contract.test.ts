/** The RBD store on a real Ceph passes the same suites as the file store. */
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Replica, Store } from '../../../src/dataplane/pools/pool.js';
import { type FailPoint, hookFailPoints } from '../../../src/lib/fail-points.js';
import { startFiles } from '../../contract/file-pools.js';
import { describeMoveMarks } from '../../contract/move-marks-contract.js';
import {
  describeSnapshots,
  ignore,
  labelOf,
  type SnapshotsUnderTest,
} from '../../contract/snapshots-contract.js';
import { describeStore, type StoreUnderTest } from '../../contract/pool-contract.js';
import { describeTransfers } from '../../contract/transfers-contract.js';
import { RBD_POOL } from '../../support/ceph.js';
import { waitFor } from '../../support/exec.js';
import { RbdHost } from '../../support/rbd-host.js';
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

async function deleteAll(store: Store): Promise<void> {
  for (const replica of [...(await store.list()), ...(await store.listTrash())]) await store.delete(replica);
}

function startStore(): StoreUnderTest {
  const store = host.startStore();
  const rename = (from: string, to: string) => host.server.ceph('osd', 'pool', 'rename', from, to);
  const faults = new AsyncDisposableStack();
  const setQuota = (bytes: number) => {
    faults.defer(() => host.setQuota('ceph', 0));
    return host.setQuota('ceph', bytes);
  };
  faults.defer(() => deleteAll(store));
  return {
    store,
    async occupy(replica) {
      await setQuota(4 * replica.sizeBytes);
      await host.run(replica, `write 0 ${String(replica.sizeBytes)}`);
      await waitFor(
        'Ceph counts the data',
        async () => (await store.diskOf('ceph')).freeBytes <= 3 * replica.sizeBytes,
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
    store: host.startStore(),
    pool,
    sharesBlocks: true,
    isCeph: true,
    write: (replica, text) => host.write(replica, text),
    read: (replica) => host.read(replica),
    use: (replica) => host.use(replica),
    async fillPool() {
      await host.setQuota(pool, FULL);
      return { [Symbol.asyncDispose]: () => host.setQuota(pool, 0) };
    },
    restart: () => host.startStore(),
  };
}

describeStore('in Ceph', ctx, startStore, 'ceph');
describeMoveMarks('in Ceph', ctx, startStore, 'ceph');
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
  async function start(replica = one): Promise<Store> {
    const store = host.startStore();
    onTestFinished(() => deleteAll(store));
    await store.create(ctx, replica, () => Promise.resolve(false));
    await host.write(replica, 'a');
    await store.snapshots.capture(ctx, replica, 'a', ignore);
    await store.snapshots.commit(ctx, replica, labelOf('a'));
    return store;
  }

  it('a writer keeps its lock while its image gets a snapshot, loses one, and grows', async () => {
    const store = await start();
    await using _ = await host.use(one);
    const lock = await host.server.rbd('lock', 'ls', host.specOf(one));
    await store.snapshots.capture(ctx, one, 'b', ignore);
    await store.snapshots.commit(ctx, one, labelOf('b'));
    await store.snapshots.delete(ctx, one, 'a');
    await store.grow(ctx, one, 16 * MIB);
    await expect(store.trash(one, '')).rejects.toMatchObject({ code: 'in_use' });
    await expect(store.delete(one)).rejects.toMatchObject({ code: 'in_use' });
    await host.write(one, 'later');
    expect(await host.server.rbd('lock', 'ls', host.specOf(one))).toBe(lock);
    expect(await store.snapshots.list(one)).toMatchObject([{ name: 'b' }]);
  });

  it('an image in the middle of a rollback gets no writer, until the rollback is repeated', async () => {
    const store = await start();
    await host.write(one, 'newer');
    const rollback = { name: 'a', kept: labelOf('kept'), progress: ignore };
    onTestFinished(() => {
      hookFailPoints(null);
    });
    hookFailPoints((point) =>
      point === 'before image rollback' ? Promise.reject(new Error('crash')) : undefined,
    );
    await expect(store.snapshots.rollBack(ctx, one, rollback)).rejects.toThrow('crash');
    hookFailPoints(null);
    await expect(host.use(one)).rejects.toThrow('in the middle of a rollback');
    await expect(store.verify(one)).rejects.toThrow('in the middle of a rollback');
    expect(await host.startStore().snapshots.rollBack(ctx, one, rollback)).toBe(2);
    expect(await host.read(one)).toBe('a');
  });

  it.each<FailPoint>(['before image is closed for rollback', 'before image rollback'])(
    'a host that is suspended %s changes nothing when it wakes after another host has repeated it',
    async (point) => {
      const store = await start();
      const [suspended, woken] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
      hookFailPoints((reached) => {
        if (reached !== point) return undefined;
        hookFailPoints(null);
        suspended.resolve(undefined);
        return woken.promise;
      });
      let isRemoved = false;
      const confirm = () => (isRemoved ? Promise.reject(new Error('removed')) : Promise.resolve());
      const late = store.snapshots.rollBack(ctx, one, {
        name: 'a',
        kept: labelOf('late'),
        progress: ignore,
        confirm,
      });
      await Promise.race([suspended.promise, late]);
      isRemoved = true;
      await host
        .startStore('other')
        .snapshots.rollBack(ctx, one, { name: 'a', kept: labelOf('kept'), progress: ignore });
      await host.write(one, 'a week of orders');
      woken.resolve(undefined);
      await expect(late).rejects.toThrow();
      expect(await host.read(one)).toBe('a week of orders');
    },
  );

  it('a silent writer is cut off for years, but only if no host has the volume attached', async () => {
    const store = await start();
    host.attached.add(one.volumeId);
    onTestFinished(() => {
      host.attached.clear();
    });
    await (await host.use(one)).kill();
    const isForgotten = async () =>
      (await host.server.rbd('status', host.specOf(one))).includes('Watchers: none');
    await waitFor('Ceph has forgotten the writer', isForgotten, { everyMs: 3000 });
    await expect(store.grow(ctx, one, 16 * MIB)).rejects.toThrow('has lost its connection to Ceph');
    await expect(store.snapshots.delete(ctx, one, 'a')).rejects.toThrow('has lost its connection to Ceph');
    await expect(store.snapshots.estimate(ctx, one)).rejects.toThrow('has lost its connection to Ceph');
    // This one does not look at the lock. `rbd` tries to break it, and fails only because of the long time for the blocklist.
    await expect(store.snapshots.capture(ctx, one, 'b', ignore)).rejects.toMatchObject({ code: 'in_use' });
    expect(await host.server.ceph('osd', 'blocklist', 'ls')).toBe('');
    host.attached.clear();
    await store.grow(ctx, one, 16 * MIB);
    const [, year] = / (\d{4})-/.exec(await host.server.ceph('osd', 'blocklist', 'ls')) ?? [];
    expect(Number(year)).toBeGreaterThan(new Date().getFullYear() + 8);
  });

  it('nothing stays in Ceph after the last clone of a deleted image', async () => {
    const store = await start();
    const clone = { ...one, volumeId: 'v666666666' };
    await store.snapshots.clone(ctx, clone, { origin: one, name: 'a', progress: ignore });
    await store.delete(one);
    expect(await host.read(clone)).toBe('a');
    await store.delete(clone);
    expect(await host.server.rbd('trash', 'ls', '--all')).toBe('');
    expect((await host.server.run('rados', '-p', RBD_POOL, 'ls')).stdout).not.toMatch(/rbd_(data|header)/);
  });

  it('a clone moves with the data that it shares, and a huge image without reading its holes', async () => {
    const store = await start();
    const clone = { ...one, volumeId: 'v666666666', sizeBytes: 2 ** 40 };
    await store.snapshots.clone(ctx, clone, { origin: one, name: 'a', progress: ignore });
    const moved = { ...clone, pool: 'other' };
    await store.transfers.receive(ctx, moved, {
      offer: await store.transfers.offer(ctx, clone),
      connect: (caller, part) => store.transfers.send(caller, clone, part),
      isLast: true,
      progress: ignore,
    });
    await store.transfers.adopt(ctx, moved);
    expect([await host.read(moved), await store.allocatedBytes(moved)]).toEqual(['a', 4 * MIB]);
  });

  it('a new process deletes the captures of the former one, but not those of another host', async () => {
    const store = await start();
    await store.snapshots.capture(ctx, one, 'lost', ignore);
    const other = host.startStore('other');
    await other.snapshots.capture(ctx, one, 'b', ignore);
    await host.startStore().maintain(ctx, one);
    const captures = async () => (await host.server.rbd('snap', 'ls', host.specOf(one))).match(/capture/g);
    await waitFor('one capture is left', async () => (await captures())?.length === 1);
    await other.snapshots.commit(ctx, one, labelOf('b'));
  });

  it('a Ceph that accepts no more writes still lets snapshots and images be deleted', async () => {
    const store = await start();
    const deleted = { ...one, volumeId: 'v666666666' };
    await store.create(ctx, deleted, () => Promise.resolve(false));
    await store.trash(deleted, '');
    await host.setQuota('ceph', 1);
    await using _ = { [Symbol.asyncDispose]: () => host.setQuota('ceph', 0) };
    await waitFor('the pool is full', () => host.server.isFull(), { everyMs: 1000 });
    await expect(store.trash(one, '')).rejects.toMatchObject({ code: 'no_space' });
    await store.purge(deleted);
    await store.snapshots.delete(ctx, one, 'a');
    await store.delete(one);
    expect(await host.server.rbd('ls')).toBe('');
  });
});

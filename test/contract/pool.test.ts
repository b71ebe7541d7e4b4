/** The real file store, and the fake with which the volume service is tested, pass the same suite. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createHostPaths, type HostPaths } from '../../src/dataplane/host-paths.js';
import { createFileStore } from '../../src/dataplane/pools/file/file-pool.js';
import { backingDirectory, backingFile, trashDirectory } from '../../src/dataplane/pools/file/layout.js';
import type { Store } from '../../src/dataplane/pools/pool.js';
import { createLog } from '../../src/log.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { storeMounter } from '../fakes/mounter.js';
import { FakeSharedPool, SHARED_POOL } from '../fakes/shared-pool.js';
import type { StoreWorld } from '../fakes/pool.js';
import { describeMoveMarks } from './move-marks-contract.js';
import { describeStore, type StoreUnderTest } from './pool-contract.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

function startFileStore(beforeMount?: (paths: HostPaths) => void): StoreUnderTest {
  const root = mkdtempSync(join(tmpdir(), 'store-'));
  const paths = createHostPaths(root, '/mnt');
  const pool = paths.view(paths.pool('default'));
  mkdirSync(pool, { recursive: true });
  beforeMount?.(paths);
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=512M', 'pool', pool]);
  // Lazy, because a lab host that has started meanwhile has a copy of the mount.
  const unmount = () => execFileSync('sh', ['-c', '! mountpoint -q "$0" || umount -l "$0"', pool]);
  return {
    store: createFileStore({ paths, mounter: storeMounter }),
    lose(replica) {
      rmSync(paths.view(backingDirectory(paths, replica)), { recursive: true });
    },
    truncate(replica, sizeBytes) {
      truncateSync(paths.view(backingFile(paths, replica)), sizeBytes);
    },
    hidePool: unmount,
    fillPool: () => execFileSync('mount', ['-o', 'remount,size=1M', pool]),
    close() {
      unmount();
      rmSync(root, { recursive: true });
    },
  };
}

const replica = {
  pool: 'default',
  volumeId: 'v111111111',
  sizeBytes: 2 ** 26,
  generation: 1,
  isThick: false,
};

describeStore('of files', ctx, startFileStore);
describeMoveMarks('of files', ctx, startFileStore);

it('the store of files neither restores nor purges an old copy below the mountpoint of a missing disk', async () => {
  const world = startFileStore((paths) => {
    const copy = paths.view(trashDirectory(paths, replica, Date.now()));
    mkdirSync(copy);
    writeFileSync(join(copy, 'disk.img'), 'old');
  });
  onTestFinished(() => {
    world.close();
  });
  const { store } = world;
  await store.requireSpace(replica.pool);
  world.hidePool();
  await expect(store.restore(replica)).rejects.toThrow('is not mounted');
  await expect(store.purge(replica)).rejects.toThrow('is not mounted');
  expect(await store.findInTrash(replica)).toMatchObject({ hasData: true });
});

it('the store of files lists its trash although one directory in it is damaged', async () => {
  let damaged = '';
  const world = startFileStore((paths) => {
    damaged = paths.view(trashDirectory(paths, { ...replica, volumeId: 'v222222222' }, 1));
  });
  onTestFinished(() => {
    world.close();
  });
  mkdirSync(join(damaged, 'volume.json'), { recursive: true });
  await world.store.create(ctx, replica, () => Promise.resolve(false));
  await world.store.trash(replica, '');
  expect(await world.store.listTrash()).toMatchObject([{ volumeId: replica.volumeId }]);
});

function startFakeStore(store: Store, world: StoreWorld): StoreUnderTest {
  world.hasOwnDisk = true;
  return {
    store,
    lose: ({ volumeId }) => world.backing.delete(volumeId),
    truncate: ({ volumeId }, sizeBytes) => world.backing.set(volumeId, sizeBytes),
    hidePool: () => (world.emptyPool = true),
    fillPool: () => (world.fullPool = true),
    close: () => undefined,
  };
}

function startMemoryStore(): StoreUnderTest {
  const { store, world } = createFakeDataPlane();
  return startFakeStore(store, world);
}

describeStore('in memory', ctx, startMemoryStore);
describeMoveMarks('in memory', ctx, startMemoryStore);

function startSharedStore(): StoreUnderTest {
  const pool = new FakeSharedPool();
  return startFakeStore(pool.connect(createFakeDataPlane()).store, pool.world);
}

describeStore('of a shared pool, beside that of the host', ctx, startSharedStore, SHARED_POOL);
describeMoveMarks('of a shared pool', ctx, startSharedStore, SHARED_POOL);

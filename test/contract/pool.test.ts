/** The real file pool, and the fakes with which the volume service is tested, pass the same suite. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createHostPaths, type HostPaths } from '../../src/dataplane/host-paths.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import { createFileGuard } from '../../src/dataplane/pools/file/file-guard.js';
import { holdFile } from '../../src/dataplane/pools/file/identity.js';
import { backingDirectory, backingFile, trashDirectory } from '../../src/dataplane/pools/file/layout.js';
import type { Pool } from '../../src/dataplane/pools/pool.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { poolMounter } from '../fakes/mounter.js';
import { FakeSharedPool, SHARED_POOL } from '../fakes/shared-pool.js';
import type { PoolWorld } from '../fakes/pool.js';
import { describeMoveMarks } from './move-marks-contract.js';
import { describePool, type PoolUnderTest } from './pool-contract.js';
import { describeFileGuard, type FileGuardUnderTest } from './file-guard-contract.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

function startFilePool(beforeMount?: (paths: HostPaths) => void): FileGuardUnderTest {
  const root = mkdtempSync(join(tmpdir(), 'pool-'));
  const paths = createHostPaths(root, '/mnt');
  const directory = paths.view(paths.pool('default'));
  mkdirSync(directory, { recursive: true });
  beforeMount?.(paths);
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=512M', 'pool', directory]);
  // Lazy, because a lab host that has started meanwhile has a copy of the mount.
  const unmount = () => execFileSync('sh', ['-c', '! mountpoint -q "$0" || umount -l "$0"', directory]);
  return {
    pool: createFilePools({ paths, mounter: poolMounter }).of('default'),
    fileGuard: createFileGuard(paths, {
      ...poolMounter,
      renewTime: () => Promise.reject(new Error('unused')),
      guard: () => Promise.reject(new Error('unused')),
    }),
    async replaceInUse(replica) {
      const file = paths.view(backingFile(paths, replica));
      await holdFile(paths, replica);
      execFileSync('sh', ['-c', 'cp "$0" "$0.new" && mv "$0.new" "$0"', file]);
    },
    lose(replica) {
      rmSync(paths.view(backingDirectory(paths, replica)), { recursive: true });
    },
    truncate(replica, sizeBytes) {
      truncateSync(paths.view(backingFile(paths, replica)), sizeBytes);
    },
    hidePool: unmount,
    fillPool: () => execFileSync('mount', ['-o', 'remount,size=1M', directory]),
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

describePool('of files', ctx, startFilePool);
describeMoveMarks('of files', ctx, startFilePool);
describeFileGuard('on a disk', ctx, startFilePool);

it('a file pool neither restores nor purges an old copy below the mountpoint of a missing disk', async () => {
  const world = startFilePool((paths) => {
    const copy = paths.view(trashDirectory(paths, replica, Date.now()));
    mkdirSync(copy);
    writeFileSync(join(copy, 'disk.img'), 'old');
  });
  onTestFinished(() => {
    world.close();
  });
  const { pool } = world;
  await pool.requireSpace();
  world.hidePool();
  await expect(pool.restore(replica)).rejects.toThrow('is not mounted');
  await expect(pool.purge(replica)).rejects.toThrow('is not mounted');
  expect(await pool.findInTrash(replica)).toMatchObject({ hasData: true });
});

it('a file pool refuses one of two thick volumes at once, if together they would take its reserve', async () => {
  const world = startFilePool();
  onTestFinished(() => {
    world.close();
  });
  const create = (volumeId: string) =>
    world.pool
      .create(ctx, { ...replica, volumeId, sizeBytes: 224 * 2 ** 20, isThick: true }, () =>
        Promise.resolve(false),
      )
      .then(
        () => 'created',
        (reason: unknown) => AppError.from(reason).code,
      );
  const results = await Promise.all(['v111111111', 'v222222222'].map(create));
  expect(results.toSorted()).toEqual(['created', 'no_space']);
});

it('a file pool lists its trash although one directory in it is damaged', async () => {
  let damaged = '';
  const world = startFilePool((paths) => {
    damaged = paths.view(trashDirectory(paths, { ...replica, volumeId: 'v222222222' }, 1));
  });
  onTestFinished(() => {
    world.close();
  });
  mkdirSync(join(damaged, 'volume.json'), { recursive: true });
  await world.pool.create(ctx, replica, () => Promise.resolve(false));
  await world.pool.trash(replica, '');
  expect(await world.pool.listTrash()).toMatchObject([{ volumeId: replica.volumeId }]);
});

function startFakePool(pool: Pool, world: PoolWorld): PoolUnderTest {
  world.hasOwnDisk = true;
  return {
    pool,
    lose: ({ volumeId }) => world.backing.delete(volumeId),
    truncate: ({ volumeId }, sizeBytes) => world.backing.set(volumeId, sizeBytes),
    hidePool: () => (world.emptyPool = true),
    fillPool: () => (world.fullPool = true),
    close: () => undefined,
  };
}

function startMemoryPool(): FileGuardUnderTest {
  const { pool, fileGuard, world } = createFakeDataPlane();
  return {
    ...startFakePool(pool, world),
    fileGuard,
    replaceInUse: ({ volumeId }) => world.replaced.add(volumeId),
  };
}

describePool('in memory', ctx, startMemoryPool);
describeMoveMarks('in memory', ctx, startMemoryPool);
describeFileGuard('in memory', ctx, startMemoryPool);

function startSharedPool(): PoolUnderTest {
  const shared = new FakeSharedPool();
  const pool = shared.connect(createFakeDataPlane()).pools.of(SHARED_POOL);
  // In the trash of the fake, each replica takes its whole size.
  return { ...startFakePool(pool, shared.world), occupy: () => Promise.resolve() };
}

describePool('in memory that hosts share', ctx, startSharedPool, SHARED_POOL);
describeMoveMarks('of a shared pool', ctx, startSharedPool, SHARED_POOL);

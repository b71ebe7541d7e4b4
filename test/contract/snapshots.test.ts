/** The snapshots and transfers of the file store on each file system, and those of the fake, pass the same suites. */
import { rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll } from 'vitest';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { PoolHost, run } from '../support/real-pools.js';
import { describeSnapshots, type SnapshotsUnderTest } from './snapshots-contract.js';
import { describeTransfers } from './transfers-contract.js';

const host = new PoolHost();
const { ctx } = host;
const FILE_SYSTEMS = ['ext4', 'xfs', 'btrfs'] as const;

beforeAll(() => {
  for (const fs of FILE_SYSTEMS) host.addPool(fs, fs);
});

/** Leaves half of the pool's reserve. */
function fillPool(pool: string): Disposable {
  const filler = join(host.directoryOf(pool), 'filler');
  const { bavail, bsize } = statfsSync(host.directoryOf(pool));
  run('fallocate', '--length', String(bavail * bsize - 2 ** 26), filler);
  return {
    [Symbol.dispose]() {
      run('truncate', '-s', '0', filler);
      rmSync(filler);
      // btrfs counts the space as free only after a sync.
      run('sync', '--file-system', host.directoryOf(pool));
    },
  };
}

function startFiles(pool: string): SnapshotsUnderTest {
  return {
    store: host.startStore(),
    pool,
    sharesBlocks: pool !== 'ext4',
    write: (replica, text) => {
      host.write(replica, text);
    },
    read: (replica) => host.read(replica),
    use: (replica) => host.mounter.lockFile(ctx, host.fileOf(replica)),
    fillPool: () => fillPool(pool),
    restart: () => host.startStore(),
  };
}

for (const [index, pool] of FILE_SYSTEMS.entries()) {
  describeSnapshots(`of files on ${pool}`, ctx, () => startFiles(pool));
  const from = FILE_SYSTEMS.at(index - 1)!;
  describeTransfers(`of files from ${from} to ${pool}`, ctx, () => [startFiles(from), startFiles(pool)]);
}

function startFake(sharesBlocks: boolean): SnapshotsUnderTest {
  const { store, world } = createFakeDataPlane();
  world.sharesBlocks = sharesBlocks;
  return {
    store,
    pool: 'default',
    sharesBlocks,
    write: ({ volumeId }, text) => world.contents.set(volumeId, text),
    read: ({ volumeId }) => world.contents.get(volumeId) ?? '',
    use() {
      world.hasWriter = () => true;
      const release = () => {
        world.hasWriter = () => false;
        return Promise.resolve();
      };
      return Promise.resolve({ [Symbol.asyncDispose]: release });
    },
    fillPool() {
      world.fullPool = true;
      return { [Symbol.dispose]: () => (world.fullPool = false) };
    },
    restart() {
      world.captures.clear();
      return store;
    },
  };
}

describeSnapshots('in memory', ctx, () => startFake(true));
describeSnapshots('in memory, as copies', ctx, () => startFake(false));
describeTransfers('in memory', ctx, () => [startFake(true), startFake(false)]);

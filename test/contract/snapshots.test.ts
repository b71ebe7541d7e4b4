/** The snapshots and transfers of the file store on each file system, and those of the fake, pass the same suites. */
import { beforeAll } from 'vitest';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { PoolHost } from '../support/real-pools.js';
import { startFiles } from './file-pools.js';
import { describeSnapshots, type SnapshotsUnderTest } from './snapshots-contract.js';
import { describeTransfers } from './transfers-contract.js';

const host = new PoolHost();
const { ctx } = host;
const FILE_SYSTEMS = ['ext4', 'xfs', 'btrfs'] as const;

beforeAll(() => {
  for (const fs of FILE_SYSTEMS) host.addPool(fs, fs);
});

for (const pool of FILE_SYSTEMS) describeSnapshots(`of files on ${pool}`, ctx, () => startFiles(host, pool));
// The campaign has the other file systems.
describeTransfers('of files from ext4 to xfs', ctx, () => [
  startFiles(host, 'ext4'),
  startFiles(host, 'xfs'),
]);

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

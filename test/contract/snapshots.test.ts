/** The snapshots, transfers, freezes and growths on each file system, and those of the fakes, pass the same suites. */
import { spawnSync } from 'node:child_process';
import { beforeAll } from 'vitest';
import { createFreezer } from '../../src/dataplane/file-systems/freezer.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { createFakeFreezer } from '../fakes/freezer.js';
import { poolMounter } from '../fakes/mounter.js';
import { PoolHost, run } from '../support/real-pools.js';
import { startFiles } from './file-pools.js';
import { describeFreezer, type FreezerUnderTest } from './freezer-contract.js';
import { describeMounter } from './mounter-contract.js';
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
  const { pool, world } = createFakeDataPlane();
  world.sharesBlocks = sharesBlocks;
  return {
    pool,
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
      return pool;
    },
  };
}

describeSnapshots('in memory', ctx, () => startFake(true));
describeSnapshots('in memory, as copies', ctx, () => startFake(false));
describeTransfers('in memory', ctx, () => [startFake(true), startFake(false)]);

/** The file system of a pool stands in for that of a volume. */
function startFreezer(fs: string): FreezerUnderTest {
  const directory = host.directoryOf(fs);
  const device = run('findmnt', '--noheadings', '--output=SOURCE', directory);
  const fsfreeze = (option: string) => spawnSync('fsfreeze', [option, directory]).status === 0;
  return {
    freezer: createFreezer(ctx, {
      mounter: host.mounter,
      paths: { ...host.paths, mountpoint: () => directory },
    }),
    volume: { id: 'v111111111', name: 'db', device, fs },
    freezeAsOther: () => fsfreeze('--freeze'),
    thawAsOther: () => fsfreeze('--unfreeze'),
  };
}

function startFakeFreezer(): FreezerUnderTest {
  const frozen = new Map<string, symbol>();
  const volume = { id: 'v111111111', name: 'db', device: '/dev/fake', fs: 'ext4' };
  return {
    freezer: createFakeFreezer({ frozen }, (_name, change) => Promise.resolve().then(change)),
    volume,
    freezeAsOther() {
      if (frozen.has(volume.id)) return false;
      frozen.set(volume.id, Symbol('other'));
      return true;
    },
    thawAsOther: () => frozen.delete(volume.id),
  };
}

for (const fs of ['ext4', 'xfs']) describeFreezer(`on ${fs}`, ctx, () => startFreezer(fs));
describeFreezer('in memory', ctx, startFakeFreezer);

describeMounter('of the image', ctx, host.mounter, host.directoryOf('ext4'));
describeMounter('with truncate', ctx, poolMounter, host.directoryOf('ext4'));

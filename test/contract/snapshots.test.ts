/**
 * The snapshots, transfers, freezes and growths on each file system, and those of the fakes, pass the same
 * suites.
 */
import { spawnSync } from 'node:child_process';
import { statfsSync } from 'node:fs';
import { beforeAll } from 'vitest';
import type { FileSystem } from '../../src/config/values.js';
import type { DeviceSpec } from '../../src/dataplane/access/access.js';
import { createFreezer } from '../../src/dataplane/file-systems/freezer.js';
import { createGrower, type GrowerOptions } from '../../src/dataplane/file-systems/grower.js';
import { createFakeDataPlane, fakeDevice } from '../fakes/data-plane.js';
import { createFakeFreezer } from '../fakes/freezer.js';
import { poolMounter } from '../fakes/mounter.js';
import { PoolHost, run } from '../support/real-pools.js';
import { stub } from '../support/stub.js';
import { startFiles } from './file-pools.js';
import { describeFreezer, type FreezerUnderTest } from './freezer-contract.js';
import { describeGrower, type GrowerUnderTest } from './grower-contract.js';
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

/** Runs the program of the grower's container directly, on the directory that the container would get. */
const runJob: GrowerOptions['engine']['runJob'] = (_ctx, { binds: [bind], command: [, ...words] }) => {
  const args = words.map((word) => (word === bind?.target ? bind.source : word));
  const { status, stderr, stdout } = spawnSync('openebs-mounter', args, { encoding: 'utf8' });
  return Promise.resolve({ code: status ?? 1, output: stdout + stderr });
};

/** The file system of a pool stands in for that of a volume, and this process for the engine. */
function startGrower(fs: FileSystem): GrowerUnderTest {
  const name = `growing-${fs}`;
  const directory = host.directoryOf(name);
  host.addPool(name, fs);
  const paths = { view: () => '/proc/self/status', mountpoint: () => directory };
  let isMounted = true;
  return {
    grower: createGrower({ engine: { runJob }, paths, hostPathOf: (path) => path, cluster: 'test' }),
    volume: { id: 'v111111111', name, fs },
    extendDevice(bytes) {
      run('truncate', '--size', `+${String(bytes)}`, host.imageOf(name));
      run('losetup', '--set-capacity', run('findmnt', '--noheadings', '--output=SOURCE', directory));
    },
    sizeBytes() {
      const { blocks, bsize } = statfsSync(directory);
      return blocks * bsize;
    },
    unmount() {
      if (isMounted) host.removePool(name);
      isMounted = false;
    },
  };
}

function startFakeGrower(fs: FileSystem): GrowerUnderTest {
  const { grower, world } = createFakeDataPlane();
  const [id, device, sizeBytes] = ['v111111111', fakeDevice(0), 2 ** 30];
  const attach = (bytes: number) =>
    world.devices.set(id, { ...stub<DeviceSpec>({ sizeBytes: bytes }), device });
  attach(sizeBytes);
  world.fileSystemBytes.set(id, sizeBytes);
  world.mounts.set('/mnt', device);
  return {
    grower,
    volume: { id, name: 'db', fs },
    extendDevice: (bytes) => attach(sizeBytes + bytes),
    sizeBytes: () => world.fileSystemBytes.get(id)!,
    unmount: () => world.mounts.delete('/mnt'),
  };
}

describeGrower('with the real program', ctx, startGrower);
describeGrower('in memory', ctx, startFakeGrower);

describeMounter('of the image', ctx, host.mounter, host.directoryOf('ext4'));
describeMounter('with truncate', ctx, poolMounter, host.directoryOf('ext4'));

/** What volumes can take from their disk, and their balloons: measured on real file systems. */
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, readFile, rename, rm, stat, statfs, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { resizeBalloon } from '../../src/dataplane/file-systems/balloon.js';
import { createFileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { backingFile } from '../../src/dataplane/pools/file/layout.js';
import { readUsage } from '../../src/dataplane/pools/file/usage.js';
import { volumeSpace } from '../../src/volumes/space/balloon-plan.js';
import { defaultOptions } from '../fakes/volume.js';
import { ctx } from '../fakes/volume-host.js';
import { provideProgram } from '../support/sanitizers.js';

const programs = await mkdtemp(path.join(tmpdir(), 'programs-'));
await provideProgram('openebs-mounter', programs);
vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`);
afterAll(() => rm(programs, { recursive: true }));

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const TIB = 2 ** 40;
type Type = 'ext4' | 'xfs';
const types: readonly Type[] = ['ext4', 'xfs'];
const execute = promisify(execFile);
const run = async (program: string, ...args: string[]) => (await execute(program, args)).stdout.trim();

const unused = () => Promise.reject(new Error('unused'));
const fileSystems = createFileSystems({
  attach: unused,
  mount: unused,
  prefetch: () => Promise.resolve(),
  publish: unused,
  unmount: unused,
  readHead: unused,
  fileOf: unused,
  shutDown: unused,
  flush: unused,
  growFile: unused,
  trimFile: unused,
  renewTime: unused,
  countBlocks: unused,
  canShareBlocks: unused,
  measureFile: unused,
  lockFile: unused,
  letKeeperWork: unused,
  unshareSingleBlocks: unused,
  growDevice: unused,
  growInitiator: unused,
  resizeBalloon: () => Promise.resolve(false),
});

async function mountNew(
  type: Type,
  sizeBytes: number,
  mkfs: readonly string[] = [],
  provision: 'thin' | 'thick' = 'thin',
) {
  const root = await mkdtemp(path.join(tmpdir(), 'space-'));
  const mountpoint = path.join(root, 'mnt');
  await mkdir(mountpoint);
  const paths = createHostPaths(root, root);
  const disk = paths.view(backingFile(paths, { pool: 'default', volumeId: 'v111111111' }));
  await mkdir(path.dirname(disk), { recursive: true });
  await writeFile(disk, '');
  await truncate(disk, sizeBytes);
  const format = { ...defaultOptions, fs: type, mkfsOptions: mkfs, sizeBytes, provision };
  expect(await fileSystems.makeBeforeFirstMount(ctx, disk, format)).toBe(true);
  await run('mount', '-o', provision === 'thick' ? 'loop,nodiscard' : 'loop,discard', disk, mountpoint);
  onTestFinished(async () => {
    await run('umount', mountpoint);
    await rm(root, { recursive: true });
  });
  return {
    disk,
    mountpoint,
    balloonFile: path.join(mountpoint, '.balloon'),
    measure: async () => {
      const [space] = await fileSystems.measure([{ mountpoint, sizeBytes }]);
      const file = await readUsage(paths, { pool: 'default', volumeId: 'v111111111' });
      if (!space || !file) throw new Error('it cannot be measured');
      return volumeSpace(space, file, sizeBytes);
    },
    write: (name: string, bytes: number) => writeFile(path.join(mountpoint, name), Buffer.alloc(bytes, 1)),
    sync: () => run('sync', '--file-system', mountpoint),
    resize: (bytes: number) => fileSystems.resizeBalloon(ctx, mountpoint, bytes),
  };
}

it.each<[type: Type, sizeBytes: number, mkfs: string[]]>([
  ['ext4', 64 * MIB, []],
  ['ext4', 10 * GIB, ['-I', '512', '-N', '4000000']],
  ['ext4', 2 * TIB, []],
  ['xfs', 512 * MIB, []],
  ['xfs', 100 * GIB, ['-m', 'reflink=0']],
  ['xfs', 2 * TIB, ['-m', 'rmapbt=1']],
])('%s of %d bytes takes what is written, also while it is in memory, and nothing else %j', async (...of) => {
  const { measure, write, sync } = await mountNew(...of);
  const empty = await measure();
  expect(empty.pending).toBeLessThan(MIB);
  expect(empty.growth).toBeGreaterThanOrEqual(empty.free);
  await write('file', 20 * MIB);
  const dirty = await measure();
  expect((empty.free - dirty.free) / MIB).toBeCloseTo(20, 0);
  expect(Math.abs(empty.growth - dirty.growth - 20 * MIB)).toBeLessThan(5 * MIB);
  await sync();
  expect((await measure()).pending).toBeLessThan(MIB);
});

it.each(types)('%s whose backing file is allocated in advance takes no more space', async (type) => {
  const { disk, measure, write, sync } = await mountNew(type, 512 * MIB, [], 'thick');
  await run('fallocate', '--length', String(512 * MIB), disk);
  await write('file', 20 * MIB);
  await sync();
  expect(await measure()).toMatchObject({ pending: 0, growth: 0 });
});

it.each(types)('a balloon in %s takes free space, and gives all of it back', async (type) => {
  const { measure, write, sync, resize, balloonFile } = await mountNew(type, 512 * MIB);
  const { free } = await measure();
  for (const size of [100, 300, 200, 0]) {
    await resize(size * MIB);
    await sync();
    const now = await measure();
    expect(now.balloon / MIB).toBeCloseTo(size, 0);
    expect(free - now.free - now.balloon).toBeLessThan(MIB);
    expect(now.pending).toBeLessThan(MIB);
  }
  // More than there is: it takes what there is, so nobody can write more than the pool has.
  await write('file', 20 * MIB);
  await expect(resize(2 * free)).rejects.toThrow('No space left on device');
  expect((await measure()).free).toBeLessThan(10 * MIB);
  await resize(0);
  expect((await stat(balloonFile)).blocks).toBe(0);
});

async function mountFull(type: Type) {
  const volume = await mountNew(type, 400 * MIB);
  await volume.write('kept', MIB);
  await volume.resize((await volume.measure()).free - 8 * MIB);
  const filling = run('dd', 'if=/dev/zero', `of=${volume.mountpoint}/big`, 'bs=4k');
  await expect(filling).rejects.toThrow('No space left on device');
  await volume.sync();
  return volume;
}

it.each(types)(
  'a completely full %s gets the space of its balloon back, and later a new one',
  async (type) => {
    const { measure, write, resize, balloonFile, mountpoint } = await mountFull(type);
    await resize(0);
    expect((await stat(balloonFile)).blocks).toBe(0);
    await write('more', 20 * MIB);
    expect((await readFile(path.join(mountpoint, 'kept'))).equals(Buffer.alloc(MIB, 1))).toBe(true);
    await resize(100 * MIB);
    expect((await measure()).balloon / MIB).toBeCloseTo(100, 0);
  },
);

/** Returns how many bytes the kernel shows as free, but takes back when a file nearly fills the rest. */
async function overstatedBytes(mountpoint: string): Promise<number> {
  const free = () => statfs(mountpoint).then(({ bavail, bsize }) => bavail * bsize);
  const [probe, before] = [path.join(mountpoint, 'probe'), await free()];
  const bytes = Math.floor(before * 0.99);
  await run('fallocate', '--length', String(bytes), probe);
  const after = await free();
  await truncate(probe, 0);
  return before - bytes - after;
}

it.for<[type: Type, sizeBytes: number, mkfs: string[], keptBlocks?: number]>([
  ['ext4', 100 * GIB, []],
  ['ext4', 10 * GIB, ['-m', '5'], 200_000],
  ['ext4', 10 * GIB, [], 0],
  ['xfs', 2 * GIB, []],
  ['xfs', 2 * TIB, []],
])('%s of %d bytes can store what its balloon leaves free %j', async (row, { skip }) => {
  const [type, sizeBytes, mkfs, keptBlocks] = row;
  const { measure, write, sync, resize, mountpoint } = await mountNew(type, sizeBytes, mkfs);
  if (type === 'xfs' && (await overstatedBytes(mountpoint)) > 10 * MIB) {
    const why =
      'this kernel shows more free space in a large xfs than any file can take (docs/decisions/data-plane.md)';
    console.warn(`skipped a test of balloons: ${why}`);
    skip(why);
  }
  if (keptBlocks !== undefined) {
    const device = path.basename(await run('findmnt', '--noheadings', '--output', 'SOURCE', mountpoint));
    await writeFile(`/sys/fs/ext4/${device}/reserved_clusters`, String(keptBlocks));
  }
  await resize((await measure()).free - 50 * MIB);
  await write('file', 40 * MIB);
  await sync();
  await expect(write('more', 20 * MIB)).rejects.toThrow('no space left on device');
});

it('a balloon grows without a flush, which would wait for a busy disk', async () => {
  const { resize, sync, mountpoint } = await mountNew('ext4', 512 * MIB);
  await run('mount', '-o', 'remount,commit=600,noinit_itable', mountpoint);
  const device = path.basename(await run('findmnt', '--noheadings', '--output', 'SOURCE', mountpoint));
  const flushes = async () =>
    Number((await readFile(`/sys/block/${device}/stat`, 'utf8')).trim().split(/ +/)[15]);
  await resize(100 * MIB);
  await sync();
  const before = await flushes();
  await resize(200 * MIB);
  expect(await flushes()).toBe(before);
  await sync();
  expect(await flushes()).toBeGreaterThan(before);
});

it('a resize that is given up while it opens the file changes nothing', async () => {
  const { measure, resize, mountpoint } = await mountNew('ext4', 512 * MIB);
  await resize(200 * MIB);
  const caller = new AbortController();
  const givenUp = resizeBalloon({ ...ctx, signal: caller.signal }, mountpoint, 100 * MIB).catch(
    (reason: unknown) => reason,
  );
  caller.abort();
  expect(await givenUp).toBeInstanceOf(Error);
  expect((await measure()).balloon / MIB).toBeCloseTo(200, 0);
});

it.each(types)('df shows the first balloon in %s at once', async (type) => {
  const { resize, mountpoint } = await mountNew(type, 10 * GIB);
  await resize(8 * GIB);
  const { bavail, bsize } = await statfs(mountpoint);
  expect(bavail * bsize).toBeLessThan(2 * GIB);
});

it.each(types)('a balloon in %s works again after somebody has changed its file', async (type) => {
  const { measure, resize, balloonFile } = await mountNew(type, 512 * MIB);
  const changes: (() => Promise<unknown>)[] = [
    // What an interrupted fallocate(2) leaves on xfs: blocks behind the end of the file.
    () => run('fallocate', '--keep-size', '--length', String(300 * MIB), balloonFile),
    () => truncate(balloonFile, 400 * MIB),
    () => rm(balloonFile),
    () => rename(balloonFile, `${balloonFile}.old`).then(() => mkdir(balloonFile)),
  ];
  for (const change of changes) {
    await resize(0);
    await change();
    await resize(100 * MIB);
    expect((await measure()).balloon / MIB).toBeCloseTo(100, 0);
  }
});

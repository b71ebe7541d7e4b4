/**
 * Pool images with real loop devices and mounts, and what somebody can do to their files. This process is the
 * host.
 */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it } from 'vitest';
import { createHostPaths, type HostPaths } from '../../src/dataplane/host-paths.js';
import { mountAt, parseMountInfo } from '../../src/lib/mount-info.js';
import { ManagedPools } from '../../src/dataplane/pools/file/disks/managed-pools.js';
import { PoolMounts } from '../../src/dataplane/pools/file/disks/pool-mounts.js';
import { hookFailPoints } from '../../src/lib/fail-points.js';
import { createLog } from '../../src/log.js';
import { PoolService, type PoolServiceDeps } from '../../src/volumes/pools/pool-service.js';
import { sampleOf } from '../support/exhaustive.js';
import { provideKeeperPrograms } from '../support/keeper.js';
import { run } from '../support/real-pools.js';
import { stub } from '../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const sizeBytes = 512 * 2 ** 20;
const programs = mkdtempSync(join(tmpdir(), 'programs-'));
const isUnused = () => undefined;
const readMounts = () => parseMountInfo(readFileSync('/proc/self/mountinfo', 'utf8'));
let root: string;
let paths: HostPaths;

beforeAll(() => provideKeeperPrograms(programs));
afterAll(() => {
  rmSync(programs, { recursive: true });
});

beforeEach(() => {
  // The usual temporary directory may be in memory, which the plugin refuses.
  root = mkdtempSync('/var/tmp/pool-images-');
  const usual = createHostPaths('/', '/mnt');
  const moved = Object.entries(usual).map(([name, value]: [string, unknown]) => [
    name,
    typeof value === 'string' ? root + value : value,
  ]);
  paths = { ...(Object.fromEntries(moved) as HostPaths), pool: (name) => root + usual.pool(name) };
  for (const directory of [paths.pools, join(root, 'disk')])
    mkdirSync(directory, { recursive: true, mode: 0o700 });
});

afterEach(() => {
  hookFailPoints(null);
  for (const { mountpoint } of readMounts().toReversed())
    if (mountpoint.startsWith(`${root}/`)) unmount(mountpoint);
  rmSync(root, { recursive: true });
});

/** Lazy, because a lab host that has started meanwhile has a copy of the mount. */
function unmount(directory: string): void {
  run('umount', '--lazy', directory);
}

/** `$IMAGES` has the images, and `$DISK` stands for another disk. */
function sh(script: string): string {
  return run(
    'sh',
    '-ec',
    `IMAGES=${paths.poolImages}; DISK=${root}/disk; POOL=${paths.pool('fast')}; ${script}`,
  );
}

async function startPlugin(): Promise<{ mounts: PoolMounts; pools: ManagedPools }> {
  const hostView = {
    mountAt: (directory: string) => mountAt(readMounts(), directory),
    namespaceFile: () => Promise.resolve(`/proc/${String(process.pid)}/ns/mnt`),
  };
  const mounts = new PoolMounts(ctx, { paths, hostView });
  await mounts.start();
  return { mounts, pools: new ManagedPools(mounts) };
}

/** Returns what `status` and `doctor` get. */
function problemsOf(mounts: PoolMounts): Promise<string[]> {
  const link = stub<PoolServiceDeps['link']>({ serveRequest: () => undefined });
  return new PoolService(ctx, stub<PoolServiceDeps>({ paths, mounts, link }))
    .findings()
    .then((all) => all.map(({ what }) => what));
}

const COPY = 'cp --sparse=always $IMAGES/fast.xfs $DISK/fast.xfs';

it.each(
  sampleOf([
    ['a disk with a copy is mounted over it', `${COPY}; mount --bind $DISK $IMAGES`],
    ['a copy is renamed over it', `${COPY}; mv $DISK/fast.xfs $IMAGES/`],
    ['a link to a copy replaces it', `${COPY}; ln -sf $DISK/fast.xfs $IMAGES/`],
    ['it is deleted', 'rm $IMAGES/fast.xfs'],
  ]),
)('a pool is refused, also after a restart and after a boot, if %s', async (_what, script) => {
  const { mounts, pools } = await startPlugin();
  await pools.create(ctx, 'fast', { sizeBytes }, isUnused);
  expect(await mounts.findMovedImage('fast')).toBeNull();
  sh(script);
  const moved =
    /pool fast is mounted from a file that is no longer at .*fast\.xfs.*\/dev\/loop\d+ may have the only/;
  expect((await mounts.findMovedImage('fast'))?.message).toMatch(moved);
  expect(mounts.isAvailable('fast')).toBe(false);
  const restarted = await startPlugin();
  expect(await problemsOf(restarted.mounts)).toEqual([expect.stringMatching(moved)]);
  await expect(restarted.pools.maintain(ctx)).rejects.toThrow(moved);
  await expect(restarted.pools.remove(ctx, 'fast', isUnused)).rejects.toThrow(moved);

  unmount(paths.pool('fast'));
  const booted = await startPlugin();
  await expect(booted.mounts.require(paths.pool('fast'))).rejects.toThrow(
    /may lack the last writes|fast\.xfs is missing/,
  );
  expect(booted.mounts.deviceAt('fast')).toBeUndefined();
  expect(await problemsOf(booted.mounts)).toEqual([expect.stringContaining('pool fast cannot be mounted')]);
});

it('accepts the same file under a new path at once, and a copy when its note is deleted', async () => {
  const { mounts, pools } = await startPlugin();
  await pools.create(ctx, 'fast', { sizeBytes }, isUnused);
  sh('echo kept > $POOL/note; mv $IMAGES/fast.xfs $DISK/first');
  expect(await mounts.findMovedImage('fast')).not.toBeNull();
  sh('ln -s $DISK/first $IMAGES/fast.xfs');
  expect(await mounts.findMovedImage('fast')).toBeNull();
  expect(mounts.isAvailable('fast')).toBe(true);

  sh(
    'fsfreeze -f $POOL; cp --sparse=always $DISK/first $DISK/second; fsfreeze -u $POOL; ln -sf $DISK/second $IMAGES/fast.xfs',
  );
  unmount(paths.pool('fast'));
  const booted = (await startPlugin()).mounts;
  rmSync(/delete (\S+)\. See/.exec(booted.failureOf('fast')?.message ?? '')![1]!);
  await booted.require(paths.pool('fast'));
  expect(sh('cat $POOL/note')).toBe('kept');

  // The former file is the stale one now.
  unmount(paths.pool('fast'));
  sh('ln -sf $DISK/first $IMAGES/fast.xfs');
  expect((await startPlugin()).mounts.failureOf('fast')?.message).toContain('may lack the last writes');
});

it('knows an image by its birth time if its inode number changes, and by that number without a birth time', async () => {
  await (await startPlugin()).pools.create(ctx, 'fast', { sizeBytes }, isUnused);
  const isMountedAfter = async (change: string) => {
    unmount(paths.pool('fast'));
    sh(`sed -i '2s/${change}/' ${paths.poolImageIds}/fast.id`);
    return (await startPlugin()).mounts.isAvailable('fast');
  };
  expect(await isMountedAfter('.* /1 '), 'another inode').toBe(true);
  expect(await isMountedAfter(' .*/ 0'), 'no birth time').toBe(true);
  expect(await isMountedAfter('.*/1 0'), 'both').toBe(false);
});

it('accepts the image in a copy of the whole state directory', async () => {
  await (await startPlugin()).pools.create(ctx, 'fast', { sizeBytes }, isUnused);
  sh('fsfreeze -f $POOL; fsfreeze -u $POOL');
  unmount(paths.pool('fast'));
  sh(`mv ${paths.state} $DISK/former; cp -a --sparse=always $DISK/former ${paths.state}`);
  expect((await startPlugin()).mounts.isAvailable('fast')).toBe(true);
});

it('creates, extends and removes an image in another directory, and replaces no file there', async () => {
  const { mounts, pools } = await startPlugin();
  const directory = join(root, 'disk');
  const create = (where = directory) => pools.create(ctx, 'fast', { sizeBytes, directory: where }, isUnused);
  await expect(create(join(root, 'missing'))).rejects.toThrow('does not exist on this host');
  await expect(create(paths.pools)).rejects.toThrow('choose a directory outside of it');
  sh('chmod 777 $DISK');
  await expect(create()).rejects.toThrow('other users than root could replace');
  sh('chmod 755 $DISK; echo mine > $DISK/fast.xfs');
  await expect(create()).rejects.toThrow('fast.xfs exists already');
  expect(sh('cat $DISK/fast.xfs; rm $DISK/fast.xfs')).toBe('mine');
  hookFailPoints((point) =>
    point === 'before pool link' ? Promise.reject(new Error('on purpose')) : undefined,
  );
  await expect(create()).rejects.toThrow('on purpose');
  hookFailPoints(null);
  expect(sh('ls -A $DISK; ls -A $IMAGES')).toBe('');

  await create();
  await create();
  await expect(create(root)).rejects.toThrow('exists already, as an image of 512 MiB in');
  expect(readlinkSync(join(paths.poolImages, 'fast.xfs'))).toBe(join(directory, 'fast.xfs'));
  expect(readdirSync(directory)).toEqual(['fast.xfs']);
  await pools.resize(ctx, mounts.sourceOf('fast')!, sizeBytes + 2 ** 26);
  expect(Number(sh('stat -c %s $DISK/fast.xfs'))).toBe(sizeBytes + 2 ** 26);
  await pools.remove(ctx, 'fast', isUnused);
  expect(sh('ls -A $DISK; ls -A $IMAGES')).toBe('');
  expect(mounts.sources()).toEqual([]);
});

it('gives space back, keeps it so after a restart, and fills these holes before it extends the image', async () => {
  const { pools } = await startPlugin();
  await pools.create(ctx, 'fast', { sizeBytes, isGrowing: true }, isUnused);
  const mib = (count: number) => () => Promise.resolve(count * 2 ** 20);
  const sizes = () => sh('du -m --apparent-size $IMAGES/fast.xfs; du -m $IMAGES/fast.xfs').match(/^\d+/gm)!;
  const expectMib = (size: number, allocated: number) => {
    expect(Number(sizes()[0])).toBe(size);
    // The disk adds blocks for its own tables.
    expect([allocated, allocated + 1]).toContain(Number(sizes()[1]));
  };
  await pools.shrink(ctx, 'fast', mib(256));
  expectMib(512, 256);
  const restarted = (await startPlugin()).pools;
  await restarted.maintain(ctx);
  expectMib(512, 256);
  await restarted.grow(ctx, 'fast', mib(128));
  expectMib(512, 384);
  await restarted.grow(ctx, 'fast', mib(192));
  expectMib(576, 576);
  await restarted.remove(ctx, 'fast', isUnused);
  expect(sh('ls -A $IMAGES')).toBe('');
});

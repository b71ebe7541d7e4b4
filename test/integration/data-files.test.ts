/** Backing files of volumes in real pools that have no space left. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { FileSystem } from '../../src/config/values.js';
import type { Ctx } from '../../src/context.js';
import { makeBeforeFirstMount } from '../../src/dataplane/file-systems/mkfs.js';
import { createHostPaths, type HostPaths } from '../../src/dataplane/host-paths.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import { backingFile } from '../../src/dataplane/pools/file/layout.js';
import type { Replica } from '../../src/dataplane/pools/pool.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import { createLog } from '../../src/log.js';
import { defaultOptions } from '../fakes/volume.js';
import { poolMounter } from '../fakes/mounter.js';

const MIB = 2 ** 20;
const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const backing = { pool: 'p', volumeId: 'v123456789', sizeBytes: 64 * MIB, generation: 1, isThick: false };
let directory: string;
let paths: HostPaths;
let pools: PoolKind;
let pool: string;
let file: string;

const run = (program: string, ...args: string[]) =>
  execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'pool-'));
  paths = createHostPaths(directory, '/mnt');
  pools = createFilePools({ paths, mounter: poolMounter });
  pool = paths.view(paths.pool('p'));
  file = paths.view(backingFile(paths, { pool: 'p', volumeId: backing.volumeId }));
  mkdirSync(pool, { recursive: true });
});

afterEach(() => {
  // Lazy: a lab host that started meanwhile has a copy of the mount.
  if (run('findmnt', '-n', '-o', 'TARGET', '-T', pool).trim() === pool) run('umount', '-l', pool);
  rmSync(directory, { recursive: true });
});

function mountPool(type: string): void {
  const disk = join(directory, 'disk');
  run('truncate', '-s', '512M', disk);
  run(`mkfs.${type}`, '-q', disk);
  run('mount', '-o', 'loop', disk, pool);
}

const create = (replica: Replica) =>
  pools.of(replica.pool).create(ctx, replica, () => Promise.resolve(false));

const format = (sizeBytes: number, fs: FileSystem = 'ext4') =>
  makeBeforeFirstMount(ctx, file, {
    ...defaultOptions,
    pool: 'p',
    fs,
    sizeBytes,
  });

/** Leaves less than 1 MiB. For less, btrfs would need minutes. */
function fillPool(): void {
  for (let bytes = 256 * MIB, count = 0; bytes >= MIB; count++) {
    try {
      run('fallocate', '-l', String(bytes), join(pool, `filler-${String(count)}`));
    } catch {
      bytes /= 2;
    }
  }
  run('sync', '-f', pool);
}

/**
 * Overwrites each part of the file that has blocks. Directly, as volumes do: in a full btrfs, buffered writes
 * are very slow.
 */
function overwrite(): void {
  const parts = run('filefrag', '-b4096', '-v', file).matchAll(/^ +\d+: +(\d+)\.\. +(\d+):/gm);
  for (const [, first, last] of parts) {
    const length = (Number(last) - Number(first) + 1) * 4096;
    const place = [`seek=${String(Number(first) * 4096)}`, `count=${String(length)}`, 'iflag=count_bytes'];
    run(
      'dd',
      'if=/dev/urandom',
      `of=${file}`,
      'bs=1M',
      ...place,
      'oflag=seek_bytes,direct',
      'conv=notrunc,fsync',
    );
  }
}

it.each(['ext4', 'xfs', 'btrfs'])(
  'the journal and the data of a volume can be overwritten while its pool on %s is full',
  async (type) => {
    mountPool(type);
    await create(backing);
    expect(await format(backing.sizeBytes)).toBe(true);
    run('dd', 'if=/dev/urandom', `of=${file}`, 'bs=1M', 'seek=40', 'count=10', 'conv=notrunc,fsync');
    const { blocks } = statSync(file);
    expect(blocks * 512).toBeGreaterThan(14 * MIB);
    fillPool();
    for (let lap = 1; lap <= 3; lap++) overwrite();
    expect(statSync(file).blocks).toBe(blocks);
  },
);

it('a backing file on btrfs can be overwritten in place, even if its pool is compressed', async () => {
  mountPool('btrfs');
  run('chattr', '+c', pool);
  await create(backing);
  expect(run('lsattr', file)).toMatch(/^-*C-* /);
});

it.each(['ext4', 'xfs', 'btrfs'])('a thick volume has all of its blocks in a pool on %s', async (type) => {
  mountPool(type);
  await create(backing);
  run('dd', 'if=/etc/passwd', `of=${file}`, 'conv=notrunc,fsync');
  await pools.of(backing.pool).maintain(ctx, { ...backing, isThick: true });
  expect(statSync(file).blocks * 512).toBeGreaterThanOrEqual(backing.sizeBytes);
  // As fstrim does.
  run('fallocate', '--punch-hole', '-o', String(MIB), '-l', String(32 * MIB), file);
  await pools.of(backing.pool).maintain(ctx, { ...backing, isThick: true });
  expect(statSync(file).blocks * 512).toBeGreaterThanOrEqual(backing.sizeBytes);
  expect(run('cmp', '-n', String(statSync('/etc/passwd').size), '/etc/passwd', file)).toBe('');
});

it('a thick volume is rejected if it does not fit in its pool, and leaves the reserve', async () => {
  mountPool('ext4');
  const large = { ...backing, sizeBytes: 400 * MIB };
  await create(large);
  await expect(create({ ...large, isThick: true })).rejects.toMatchObject({
    code: 'no_space',
    message: expect.stringMatching(/^pool p has about 3\d\d.* MiB available, but .* needs 400 MiB/) as string,
  });
  expect(statSync(file).blocks).toBe(0);
});

it.each(['ext4', 'xfs'] as const)(
  'a volume is rejected if its pool has no space for its journal: %s',
  async (fs) => {
    mountPool('ext4');
    const large = { ...backing, sizeBytes: 300 * 2 ** 30 };
    await create(large);
    run('fallocate', '-l', String(420 * MIB), join(pool, 'filler'));
    await expect(format(large.sizeBytes, fs)).rejects.toMatchObject({
      code: 'no_space',
      message: expect.stringMatching(/^pool p is full/) as string,
    });
    expect(statSync(file)).toMatchObject({ blocks: 0, size: large.sizeBytes });
  },
);

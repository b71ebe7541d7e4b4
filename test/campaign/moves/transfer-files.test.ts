/**
 * Transfers of files on each file system: shared blocks, full pools, and failures at each step. They need no
 * lab host.
 */
import * as fs from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { reserveOf } from '../../../src/dataplane/pools/pool-space.js';
import { type FailPoint, hookFailPoints } from '../../../src/lib/fail-points.js';
import { ignore } from '../../contract/snapshots-contract.js';
import { startFiles } from '../../contract/file-pools.js';
import { describeTransfers } from '../../contract/transfers-contract.js';
import { run } from '../../support/real-pools.js';
import { THIS_HOST } from '../../support/replica-links.js';
import {
  CHUNK,
  KIB,
  MIB,
  allocatedBytes,
  ctx,
  expectTransferred,
  host,
  prepare,
  pull,
  pullThrough,
  pools,
  take,
  write,
  writeAt,
} from '../../support/transfer-pools.js';

it.each(['ext4', 'xfs', 'btrfs'])('on %s, what snapshots have in common travels once', async (pool) => {
  const move = await prepare(pool);
  write(move, 4 * MIB);
  await take(move, 'a');
  write(move, 4 * KIB, MIB);
  await take(move, 'b');
  write(move, 4 * KIB, 2 * MIB);
  expect((await pull(move, true)).sentBytes).toBe(4 * MIB + 2 * CHUNK);
  await expectTransferred(move, ['a', 'b']);
  const { sharedBytes } = await pools.of(move.moved.pool).claims.count(move.moved);
  expect(sharedBytes).toBe(pool === 'ext4' ? 0 : 4 * MIB - 4 * KIB);
  if (pool === 'btrfs') expect(run('lsattr', host.fileOf(move.moved))).toMatch(/^\S*C/);
});

it('a thick volume gets all of its blocks for itself, and keeps those that become zeros', async () => {
  const move = await prepare('xfs', { isThick: true });
  write(move, 2 * MIB);
  await take(move, 'a');
  await pull(move, false);
  writeAt(host.fileOf(move.source), Buffer.alloc(MIB), 0);
  await pull(move, true);
  await expectTransferred(move, ['a']);
  expect(allocatedBytes(move.moved)).toBeGreaterThanOrEqual(move.source.sizeBytes);
  expect((await pools.of(move.moved.pool).claims.count(move.moved)).sharedBytes).toBe(0);
});

it('the last pass keeps writers away while it reads, and reads back past the page cache', async () => {
  const move = await prepare('ext4');
  const file = host.fileOf(move.source);
  write(move, 12 * MIB);
  const tryLock = () => run('sh', '-c', 'flock -n "$0" true || echo locked', file);
  let during = '';
  await pullThrough(move, (_piece, before) => {
    if (before === 0) during = tryLock();
  });
  expect(during).toBe('locked');
  expect(tryLock()).toBe('');
  // A read through the page cache would have left the file there.
  const received = join(host.directoryOf('ext4'), 'incoming-v111111111/data/disk.img');
  expect(run('fincore', '--noheadings', '--raw', '--output', 'PAGES', received)).toBe('0');
});

it('a source that another program shortens fails the pass', async () => {
  const move = await prepare('ext4', { sizeBytes: 32 * MIB });
  write(move, 16 * MIB);
  const shortened = pullThrough(move, (_piece, before) => {
    if (before === 0) fs.truncateSync(host.fileOf(move.source), 24 * MIB);
  });
  await expect(shortened).rejects.toThrow('the host that stores the volume cannot read its data');
});

it('a pool without room refuses before the pass, and a pass stops before the reserve', async () => {
  const move = await prepare('ext4');
  write(move, 12 * MIB);
  const filler = join(host.directoryOf('ext4'), 'filler');
  const disk = await pools.of('ext4').disk();
  run('fallocate', '--length', String(disk.freeBytes - reserveOf(disk) - 5 * MIB), filler);
  onTestFinished(() => {
    fs.rmSync(filler, { force: true });
  });
  await expect(pull(move, false)).rejects.toThrow(
    /^cannot move volume db: pool ext4 needs .* more free space, to have room for a copy of 12/,
  );
  expect(await pools.collect('all', (pool) => pool.listIncoming())).toEqual([]);
  await expect(pullThrough(move, ignore)).rejects.toMatchObject({ code: 'no_space' });
  expect((await pools.of('ext4').disk()).freeBytes).toBeGreaterThanOrEqual(reserveOf(disk) - CHUNK);
  fs.rmSync(filler);
  await pull(move, true);
  await expectTransferred(move);
});

it('a failure at any step loses nothing, and the next call completes the move', async () => {
  const move = await prepare('xfs', { sizeBytes: 4 * MIB });
  write(move, MIB);
  await take(move, 'a');
  write(move, 4 * KIB);
  const failed = new Set<FailPoint>();
  hookFailPoints((point) => {
    if (failed.has(point)) return undefined;
    failed.add(point);
    throw new Error(`failed ${point}`);
  });
  /** Repeats a step only after a failure that the hook has caused. */
  async function complete(step: () => Promise<unknown>): Promise<void> {
    const before = failed.size;
    await step().catch((reason: unknown) => {
      if (failed.size === before) throw reason;
      return complete(step);
    });
  }
  await complete(() => pull(move, true));
  await complete(() => host.startPools().of(move.moved.pool).transfers.adopt(ctx, move.moved));
  expect([...failed]).toEqual(
    expect.arrayContaining(['before description of received snapshot', 'after adoption of data']),
  );
  await host.startPools().of(move.moved.pool).maintain(ctx, move.moved);
  await expectTransferred(move, ['a']);
});

it('a discard after an interrupted adoption keeps the snapshots', async () => {
  const move = await prepare('xfs');
  write(move, MIB);
  await take(move, 'a');
  await pull(move, true);
  hookFailPoints((point) =>
    point === 'after adoption of data' ? Promise.reject(new Error(point)) : undefined,
  );
  await expect(pools.of(move.moved.pool).transfers.adopt(ctx, move.moved)).rejects.toThrow(
    'after adoption of data',
  );
  await pools.of(move.moved.pool).transfers.discard(move.moved);
  await expectTransferred(move, ['a']);
});

it('refuses to offer a replica with copies that would not travel', async () => {
  const move = await prepare('xfs');
  await take(move, 'first');
  const snapshot = join(host.directoryOf('old'), `snapshots-${move.source.volumeId}`, 'first');
  run('cp', '-a', snapshot, `${snapshot}~`);
  run('cp', host.fileOf(move.source), `${host.fileOf(move.source)}.bak`);
  await expect(pools.of(move.source.pool).transfers.offer(ctx, move.source)).rejects.toThrow(
    /disk\.img\.bak.*first~/,
  );
});

it('leaves the private copy of a backup alone when the volume moves away and back', async () => {
  const move = await prepare('xfs');
  const { source, moved } = move;
  await pools.of(source.pool).snapshots.capture(ctx, source, 'backup', ignore);
  await using copy = await pools.of(source.pool).snapshots.keepPrivate(ctx, source, 'backup');
  for (const way of [move, { source: moved, moved: { ...source, generation: 3 } }]) {
    await pull(way, true);
    await pools.of(way.source.pool).moveMarks.mark(way.source, { ...way.moved, node: 'two' });
    await pools.of(way.moved.pool).transfers.adopt(ctx, way.moved);
    await pools.of(way.source.pool).moveMarks.delete(way.source);
    expect(fs.readdirSync(host.directoryOf('old'))).toContain(basename(dirname(copy.file)));
  }
});

it('a volume moves between two pools of one host', async () => {
  const move = await prepare('ext4');
  write(move, 2 * MIB);
  expect((await pull(move, true, THIS_HOST)).sentBytes).toBe(2 * MIB);
  await expectTransferred(move);
});

describeTransfers('of files from btrfs to ext4', ctx, () => [
  startFiles(host, 'btrfs'),
  startFiles(host, 'ext4'),
]);
describeTransfers('of files from xfs to btrfs', ctx, () => [
  startFiles(host, 'xfs'),
  startFiles(host, 'btrfs'),
]);

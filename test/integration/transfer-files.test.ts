/**
 * What only transfers of files have to get right: each byte, holes, and interruptions. campaign/moves/ has
 * the other cases.
 */
import { expect, it } from 'vitest';
import { run } from '../support/real-pools.js';
import {
  CHUNK,
  KIB,
  MIB,
  allocatedBytes,
  ctx,
  expectTransferred,
  expectNoJobs,
  host,
  pools,
  prepare,
  pull,
  pullThrough,
  write,
  writeAt,
} from '../support/transfer-pools.js';

it('only changes travel, and holes stay holes', async () => {
  // More windows with data than the receiver tells ahead, in a file that ends within a block.
  const sizeBytes = 160 * MIB + 1000;
  const move = await prepare('ext4', { sizeBytes });
  const file = host.fileOf(move.source);
  for (let window = 0; window < 70; window++) write(move, 4 * KIB, window * 2 * MIB + CHUNK);
  write(move, 100, sizeBytes - 100);
  writeAt(file, Buffer.alloc(MIB), 150 * MIB);
  expect((await pull(move, false)).sentBytes).toBe(71 * CHUNK);

  // One byte in each of two chunks. A random byte could be zero, which does not change a hole.
  writeAt(file, Buffer.of(1, 2), 4 * MIB - 1);
  writeAt(file, Buffer.alloc(4 * KIB), 138 * MIB + CHUNK);
  run('fallocate', '--punch-hole', '--offset', String(10 * MIB), '--length', String(100 * MIB), file);
  expect((await pull(move, true)).sentBytes).toBe(2 * CHUNK);
  await expectTransferred(move);
  expect(allocatedBytes(move.moved)).toBeLessThan(30 * 4 * KIB);
  await expectNoJobs();
});

it('a pass goes on where a broken connection or a cancel has ended the one before', async () => {
  const move = await prepare('ext4');
  write(move, 12 * MIB);
  const cut = pullThrough(move, (_piece, before) => {
    if (before > 5 * MIB) throw new Error('the cable is out');
  });
  await expect(cut).rejects.toMatchObject({ code: 'unavailable' });
  await expectNoJobs();
  const cancel = new AbortController();
  const abort = () => {
    cancel.abort();
  };
  await expect(pullThrough(move, abort, { ...ctx, signal: cancel.signal })).rejects.toMatchObject({
    code: 'canceled',
  });
  await expectNoJobs();
  expect((await pull(move, true)).sentBytes).toBeLessThanOrEqual(8 * MIB);
  await expectTransferred(move);
});

it('data that changes on its way is found when it is read back, and travels again', async () => {
  const move = await prepare('ext4');
  write(move, 2 * MIB);
  const damaged = pullThrough(move, (piece, before) => {
    if (before <= MIB && MIB < before + piece.length) piece[MIB - before]! ^= 1;
  });
  await expect(damaged).rejects.toThrow('the disk of pool ext4 has returned other data than was sent');
  await expect(pools.of(move.moved.pool).transfers.adopt(ctx, move.moved)).rejects.toMatchObject({
    code: 'not_found',
  });
  expect((await pull(move, true)).sentBytes).toBe(CHUNK);
  await expectTransferred(move);
});

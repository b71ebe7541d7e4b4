import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { DiskWatch, writeTestByte } from '../../../src/dataplane/disk-watch.js';
import { ctx } from '../../fakes/volume-host.js';
import { eventually } from '../../support/eventually.js';

function watch(answerMs = 3_600_000) {
  const write = vi.fn(() => Promise.resolve());
  const good = { name: 'state', write: () => Promise.resolve() };
  return { write, disks: new DiskWatch([good, { name: 'data', write }], answerMs) };
}

const errorWith = (fields: object) => Object.assign(new Error('failed'), fields);

it.each([
  [{ code: 'EIO' }, 'the disk of data fails with I/O errors (EIO)'],
  [{ code: 'EROFS' }, 'the disk of data has become read-only'],
  [{ code: 'UNKNOWN', errno: -117 }, 'the disk of data has a damaged file system'],
])('names a disk that fails with %j, from its first failure until it works again', async (fields, text) => {
  const { disks, write } = watch();
  write.mockRejectedValue(errorWith(fields));
  await expect(disks.require(ctx)).rejects.toThrow(text);
  const now = vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 60_000);
  onTestFinished(() => {
    now.mockRestore();
  });
  await expect(disks.require(ctx)).rejects.toThrow(text);
  expect(disks.problem()).toEqual(text);
  expect(disks.failingMs() >= 60_000).toBe(true);
  write.mockResolvedValue();
  await disks.require(ctx);
  expect(disks.problem()).toBeNull();
  expect(disks.failingMs()).toBe(0);
});

it.each(['ENOSPC', 'EDQUOT', 'EMFILE', 'ENOENT'])(
  'takes %s for the answer of a working disk',
  async (code) => {
    const { disks, write } = watch();
    write.mockRejectedValue(errorWith({ code }));
    await disks.require(ctx);
    expect(disks.problem()).toBeNull();
    expect(disks.failingMs()).toBe(0);
  },
);

it('begins one write on a disk that hangs, and forgets the failure when a slow write ends', async () => {
  const { disks, write } = watch(5);
  const slow = Promise.withResolvers<undefined>();
  write.mockReturnValue(slow.promise);
  await eventually(() => expect(disks.require(ctx)).rejects.toThrow('the disk of data does not answer'));
  await expect(disks.require(ctx)).rejects.toMatchObject({ code: 'unavailable' });
  expect(write).toHaveBeenCalledOnce();
  slow.resolve(undefined);
  await eventually(() => {
    expect(disks.failingMs()).toBe(0);
  });
});

it('does not rely on a write that has begun before the call', async () => {
  const { disks, write } = watch();
  const earlier = Promise.withResolvers<undefined>();
  write.mockReturnValueOnce(earlier.promise).mockRejectedValue(errorWith({ code: 'EIO' }));
  const [first, second] = [disks.require(ctx), disks.require(ctx)];
  earlier.resolve(undefined);
  await Promise.allSettled([first]);
  await expect(second).rejects.toThrow('EIO');
});

it('tests a disk with a file that does not grow', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'disk-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const file = join(directory, 'test');
  await writeTestByte(file);
  await writeTestByte(file);
  expect(statSync(file).size).toBe(1);
});

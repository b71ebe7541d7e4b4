/** When the image of a pool grows. Two empty file systems in memory stand for the pool and its disk. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { setGrowingImage } from '../../src/dataplane/pools/file/growing-images.js';
import { PoolGrowth } from '../../src/volumes/pools/pool-growth.js';
import { ctx } from '../fakes/volume-host.js';
import { untilTrue } from '../support/eventually.js';
import { run } from '../support/real-pools.js';
import { stub } from '../support/stub.js';

/** Follows a pool of this size, while an update waits for its snapshot. */
function followDuringCapture(size: string) {
  const root = mkdtempSync(join(tmpdir(), 'pool-growth-'));
  const [pool, disk] = [join(root, 'pool'), join(root, 'disk')];
  for (const directory of [pool, disk]) mkdirSync(directory);
  run('mount', '-t', 'tmpfs', '-o', `size=${size}`, 'pool', pool);
  run('mount', '-t', 'tmpfs', '-o', 'size=200G', 'disk', disk);
  setGrowingImage(pool, disk);
  const life = new AbortController();
  onTestFinished(() => {
    life.abort();
    setGrowingImage(pool, null);
    run('umount', '--lazy', pool, disk);
    rmSync(root, { recursive: true });
  });

  const source = { pool: 'instant', isGrowing: true };
  const capture = Promise.withResolvers<undefined>();
  const wait = vi.fn(() => capture.promise);
  const grow = vi.fn(() => Promise.resolve());
  const onFull = vi.fn();
  new PoolGrowth({
    onFull,
    paths: stub({ view: (path: string) => path, pool: () => pool }),
    mounts: stub({ sources: () => [source], sourceOf: () => source, isAvailable: () => true }),
    managed: stub({ grow }),
    recountClaims: () => Promise.resolve(),
    adjustBalloons: () => Promise.resolve(),
    awaitUrgentPauses: wait,
  }).follow({ ...ctx, signal: life.signal });
  return { capture, grow, onFull, wait };
}

it('a pool that has room grows only after the capture of an update', async () => {
  const { capture, grow, onFull, wait } = followDuringCapture('4G');
  await untilTrue(() => wait.mock.calls.length > 0);
  expect(grow).not.toHaveBeenCalled();
  expect(onFull).not.toHaveBeenCalled();
  capture.resolve(undefined);
  await untilTrue(() => grow.mock.calls.length > 0);
});

it('a pool that is about to be full grows during a capture', async () => {
  const { grow, onFull, wait } = followDuringCapture('1G');
  await untilTrue(() => grow.mock.calls.length > 0);
  expect(wait).not.toHaveBeenCalled();
  expect(onFull).toHaveBeenCalledWith('instant');
});

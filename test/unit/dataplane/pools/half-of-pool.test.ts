/** A copy that is no volume has its files on the disk of the pool, which is often that of the host. */
import { expect, it } from 'vitest';
import { takingHalfOfPool } from '../../../../src/dataplane/pools/half-of-pool.js';
import type { PoolDisk } from '../../../../src/dataplane/pools/pool-space.js';
import type { Pool } from '../../../../src/dataplane/pools/pool.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

/** The work takes no bytes, and leaves this many of 1000 inodes. */
function leaving(freeFiles: number, others: Partial<PoolDisk> = {}): Promise<void> {
  let looks = 0;
  const disk = () => {
    looks += 1;
    const space = { id: '1', sizeBytes: 2 ** 40, freeBytes: 2 ** 39, rootFreeBytes: 2 ** 39 };
    return Promise.resolve({ ...space, freeFiles: looks === 1 ? 1000 : freeFiles, ...others });
  };
  const pool = stub<Pool>({ name: 'default', disk });
  return takingHalfOfPool(ctx, { pool, host: 'one', bytes: 0, rule: 'make room' }, async ({ signal }) => {
    await eventually(() => {
      expect(looks).toBeGreaterThan(2);
    });
    signal.throwIfAborted();
  });
}

it('stops work whose empty files have taken half of the free inodes', async () => {
  await expect(leaving(499)).rejects.toMatchObject({ code: 'no_space' });
  await expect(leaving(500)).resolves.toBeUndefined();
});

it('lets work go on in an image that gets more inodes as it grows', async () => {
  await expect(leaving(10, { growthBytes: 2 ** 30 })).resolves.toBeUndefined();
});

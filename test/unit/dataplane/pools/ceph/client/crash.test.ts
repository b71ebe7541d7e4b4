import { expect, it, vi } from 'vitest';
import {
  type Ceph,
  CephError,
  type CephPool,
} from '../../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { RbdPool } from '../../../../../../src/dataplane/pools/ceph/rbd-pool.js';
import { ctx } from '../../../../../fakes/volume-host.js';
import { stub } from '../../../../../support/stub.js';

function poolWithCrashes(count: number): RbdPool {
  const record = stub<CephPool>({ name: 'ceph', rbdPool: 'docker', namespace: '' });
  const crash = new CephError(record, { code: 139, stderr: '*** Caught signal (Segmentation fault) **' });
  const rbd = vi.fn<Ceph['rbd']>().mockResolvedValue('{"images":[{"provisioned_size":8,"used_size":4}]}');
  for (let left = count; left > 0; left -= 1) rbd.mockRejectedValueOnce(crash);
  return new RbdPool(
    ctx,
    {
      ceph: stub<Ceph>({ find: () => record, rbd }),
      isAttached: () => false,
      requireOwned: () => Promise.resolve(),
    },
    'ceph',
  );
}

it('repeats a query once after a crash of rbd, and never a change', async () => {
  expect(await poolWithCrashes(1).usageOf('db')).toMatchObject({ dataBytes: 4 });
  await expect(poolWithCrashes(2).usageOf('db')).rejects.toThrow('has crashed');
  await expect(poolWithCrashes(1).rename('db', 'other')).rejects.toThrow('has crashed');
});

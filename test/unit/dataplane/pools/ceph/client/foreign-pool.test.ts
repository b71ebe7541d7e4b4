import { expect, it } from 'vitest';
import type { Ceph, CephPool } from '../../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { RbdPool } from '../../../../../../src/dataplane/pools/ceph/rbd-pool.js';
import type { RbdPools } from '../../../../../../src/dataplane/pools/ceph/rbd-pools.js';
import { RbdTrash } from '../../../../../../src/dataplane/pools/ceph/trash.js';
import { ctx } from '../../../../../fakes/volume-host.js';
import { stub } from '../../../../../support/stub.js';

const VOLUME = 'v123456789';
const IMAGE = `openebs-${VOLUME}`;

/** Of an image whose writer is dead. Any other command fails. */
const ANSWERS = {
  ls: [IMAGE],
  'lock ls': [{ id: 'auto 1', locker: 'client.1', address: '10.0.0.1:0/1' }],
  status: { watchers: [] },
};

const ceph = stub<Ceph>({
  find: () => stub<CephPool>({ name: 'ceph', rbdPool: 'docker', namespace: '' }),
  rbd(_ctx, _pool, args) {
    const command = args.join(' ');
    const [, answer] = Object.entries(ANSWERS).find(([start]) => command.startsWith(start)) ?? [];
    return answer ? Promise.resolve(JSON.stringify(answer)) : Promise.reject(new Error(`ran ${command}`));
  },
});
const requireOwned = () => Promise.reject(new Error('belongs to another cluster'));
const pool = new RbdPool(ctx, { ceph, isAttached: () => false, requireOwned }, 'ceph');

it('leaves the lock of a dead writer in the pool of another cluster', async () => {
  await expect(pool.dropDeadWriter(IMAGE)).rejects.toThrow('another cluster');
});

it('labels no image for the trash in the pool of another cluster', async () => {
  const trash = new RbdTrash(stub<RbdPools>({ open: () => pool }));
  await expect(trash.put({ pool: 'ceph', volumeId: VOLUME }, 'label')).rejects.toThrow('another cluster');
});

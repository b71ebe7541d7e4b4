/** The removal of a Ceph pool that has volumes. */
import { beforeEach, expect, it, vi } from 'vitest';
import type { CephClient } from '../../../../src/dataplane/pools/ceph/client/client.js';
import { AppError } from '../../../../src/errors.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { CephPools } from '../../../../src/volumes/pools/ceph-pools.js';
import { FakeSharedPool, SHARED_POOL } from '../../../fakes/shared-pool.js';
import { VolumeCluster } from '../../../fakes/volume-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const RECORD = {
  schema: 1,
  name: SHARED_POOL,
  fsid: '',
  monitors: ['10.0.0.1'],
  user: 'openebs',
  secret: 'A'.repeat(40),
  rbdPool: 'docker',
  namespace: '',
} as const;

let data: FakeSharedPool;
let cluster: VolumeCluster;
/** How the other hosts find Ceph. Host one never reaches it. */
let othersFind: string;

beforeEach(async () => {
  data = new FakeSharedPool();
  othersFind = 'unreachable';
  cluster = await VolumeCluster.start((host, node) => {
    host.changed = { ...data.connect(host.plane, node), trashKeepMs: 86_400_000 };
  });
  vi.spyOn(cluster.plugin('one').deps.records, 'clusterId').mockReturnValue('ours');
  await cluster.on('one', async ({ deps, service }) => {
    await deps.records.cephPools.write(ctx, [RECORD]);
    for (const name of ['db', 'old']) await service.create(ctx, name, { pool: SHARED_POOL });
    await service.create(ctx, 'local', {});
    await service.remove(ctx, 'old');
  });
  await expect.poll(() => cluster.plugin('one').trashService.list()).toHaveLength(1);
});

function remove(force: boolean): Promise<string> {
  const late = () => Promise.reject(new AppError('unavailable', 'no answer'));
  const health = { state: othersFind, problem: '', sizeBytes: 0, freeBytes: 0 };
  return cluster.on('one', ({ deps }) =>
    new CephPools(ctx, {
      ...deps,
      ceph: stub<CephClient>({ start: () => Promise.resolve(), ask: late, run: late }),
      link: stub<Link>({ serveRequest: () => undefined, request: () => Promise.resolve(health as never) }),
      use: stub({ all: () => [] }),
    }).remove(ctx, SHARED_POOL, force),
  );
}

async function expectRefusal(force: boolean, text: string): Promise<void> {
  const before = await cluster.keys();
  await expect(remove(force)).rejects.toThrow(text);
  expect(await cluster.keys()).toEqual(before);
}

it('needs force', () => expectRefusal(false, 'pool rm --force shared'));

it.each(['ok', 'slow', 'full'])('is refused while another host finds Ceph %s', (state) => {
  othersFind = state;
  return expectRefusal(true, 'reaches pool shared');
});

it('is refused while a host uses a volume', async () => {
  cluster.hosts.two.users = () => ['app'];
  await cluster.on('two', ({ service }) => service.mount(ctx, 'db', 'app'));
  await expectRefusal(true, 'is in use on host two');
});

it('forgets its volumes and its trash, and touches no data and no other volume', async () => {
  const effects = [...data.effects];
  await remove(true);
  const left = await cluster.keys();
  expect(left.filter((key) => !key.startsWith(keys.targets))).toEqual([keys.volume('local')]);
  expect(data.effects).toEqual(effects);
});

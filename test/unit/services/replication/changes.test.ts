/** The commands on bad days, with a model of Ceph. */
import { expect, it } from 'vitest';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import {
  addHost,
  createPool,
  PoolCluster,
  repairPool,
} from '../../../fakes/services/replication/pool-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { POOL_KEY } from '../../../../src/services/replication/record.js';

const plan = (cluster: PoolCluster) => cluster.begin((requests) => requests.planRepair(ctx, 'safe'));
const daemonsOf = ({ ceph }: PoolCluster, node: string) => ceph.host(node).copy!.daemons;

async function problemsOf(cluster: PoolCluster): Promise<string> {
  return JSON.stringify((await cluster.view())?.findings);
}

it('says which host may stop, also if only the monitor of another one is down', async () => {
  const cluster = await PoolCluster.startWithPool();
  expect((await cluster.view())?.summary).toBe('3 copies on one, three, two; any one host may be rebooted');
  daemonsOf(cluster, 'one').osd!.problem = { code: 'not_running', message: 'its disk cannot be read' };
  const mayStop = async () =>
    (await cluster.view())?.members.filter((one) => one.mayStop).map(({ host }) => host);
  expect(await mayStop()).toEqual(['one']);
  daemonsOf(cluster, 'two').mon!.problem = { code: 'not_running', message: 'it has stopped' };
  expect(await mayStop()).toEqual([]);
  expect(await problemsOf(cluster)).toMatch(
    /has 2 of 3 copies: the copy on host one does not work.*the monitor of host two/,
  );
});

it('creates no pool on a host whose clock is off', async () => {
  const cluster = await PoolCluster.start();
  cluster.ceph.host('two').clockAheadMs = 30_000;
  expect((await cluster.command(createPool)).error).toContain(
    'host two: its clock differs from that of this host by 30s',
  );
  expect(await cluster.view()).toBeNull();
});

it('replaces no copy while only one other is complete, and never the last one', async () => {
  const cluster = await PoolCluster.startWithPool();
  for (const node of ['one', 'two'])
    daemonsOf(cluster, node).osd!.problem = { code: 'not_running', message: 'its disk cannot be read' };
  expect((await cluster.command(addHost('one'))).error).toContain('would have only one copy');
  daemonsOf(cluster, 'three').osd!.problem = { code: 'not_running', message: 'its disk cannot be read' };
  expect((await cluster.command(addHost('one', true))).error).toContain(
    'no other host that is up has a current copy',
  );
  expect(cluster.ceph.holders()).toEqual(['one', 'two', 'three']);
});

it('upgrades a pool whose daemons cannot start, because their image was removed', async () => {
  const cluster = await PoolCluster.startWithPool();
  for (const node of ['one', 'two', 'three']) {
    cluster.ceph.host(node).version = { number: '20.2.5', release: 'tentacle' };
    for (const daemon of Object.values(daemonsOf(cluster, node)))
      Object.assign(daemon, {
        isCurrent: false,
        problem: { code: 'not_running', message: 'the image with its Ceph was removed' },
      });
  }
  await cluster.succeeds((requests) => requests.upgrade(ctx, 'safe'));
  expect(await problemsOf(cluster)).toBe('[]');
});

it('does not upgrade to an older Ceph', async () => {
  const cluster = await PoolCluster.startWithPool();
  for (const host of cluster.ceph.hosts.values()) host.version = { number: '19.2.3', release: 'squid' };
  expect((await cluster.command((requests) => requests.upgrade(ctx, 'safe'))).error).toContain(
    'cannot go back',
  );
});

it('grows the other copies if a host is down, and says so', async () => {
  const cluster = await PoolCluster.startWithPool();
  await cluster.succeeds(addHost('four'));
  cluster.ceph.host('two').isUp = false;
  const { remarks } = await cluster.command((requests) => requests.resize(ctx, 'safe', '8G'));
  expect(remarks.join('; ')).toContain('not grown, and limiting the pool: host two');
  expect([...cluster.ceph.hosts.values()].map(({ copy }) => copy!.sizeBytes / GIB)).toEqual([8, 4, 8, 8]);
});

it('keeps the hosts that a restored record does not know, when the pool is down', async () => {
  const cluster = await PoolCluster.startWithPool();
  const { value } = (await cluster.memory.get(ctx, POOL_KEY))!;
  cluster.ceph.host('three').isUp = false;
  cluster.nodes.delete('three');
  await cluster.succeeds(addHost('four'));
  await cluster.memory.transact(ctx, { if: [], then: [{ put: POOL_KEY, value }] });
  for (const host of cluster.ceph.hosts.values()) host.address = host.address.replace('10.0', '10.1');
  await cluster.succeeds(repairPool);
  expect((await cluster.view())?.summary).toContain('3 copies on four, one, two');
});

it('asks before it gives up the working copy of a host that is not in the cluster, and never gives up two', async () => {
  const cluster = await PoolCluster.startWithPool();
  cluster.nodes.delete('three');
  expect((await plan(cluster)).blocker).toContain('its copy is still needed');
  cluster.nodes.add('three');
  await cluster.succeeds(addHost('four'));
  cluster.nodes.delete('three');
  expect((await plan(cluster)).warning).toContain('To keep that copy, let the host join first');
  expect((await cluster.command((requests) => requests.repair(ctx, 'safe', null))).state).toBe('failed');
  cluster.nodes.delete('four');
  expect((await plan(cluster)).blocker).toContain('let them join it first');
});

it('removes no pool that has data of unknown volumes', async () => {
  const cluster = await PoolCluster.startWithPool();
  cluster.ceph.images = ['openebs-v123456789'];
  const { error } = await cluster.command((requests) => requests.remove(ctx, 'safe', false));
  expect(error).toContain('has the data of 1 volume(s) of which the cluster has no record');
  expect(cluster.ceph.holders()).toHaveLength(3);
});

/**
 * The space for shared blocks is kept when another host writes to the volume, and each host lists the pools
 * of all.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { createVolume, inside, runOn, startIdle } from '../../support/product.js';

let cluster: Cluster;

beforeAll(async () => {
  cluster = await startCluster(['user', 'storer'], undefined, { bootScript: withCli() });
});

afterAll(() => cluster.close());

test('a volume that another host fills after a snapshot can still overwrite all of its data', async () => {
  const [user, storer] = [cluster.hosts[0]!, cluster.hosts[1]!];
  await openebsOk(storer, 'pool create fast --size 800M');
  expect(await openebsOk(user, 'pool ls')).toMatch(/^fast +storer +image .* instant$/m);
  await createVolume(user, 'db', { pool: 'fast', size: '5G', node: 'storer' });
  await startIdle(user, 'app', 'db');
  // More than the pool's reserve of 128 MiB, which would otherwise hide a missing claim.
  const overwrite = 'dd if=/dev/zero of=/data/table bs=1M count=180 conv=notrunc,fsync';
  await inside(user, 'app', overwrite);
  await openebsOk(user, 'snapshot create db before');
  await expect(inside(user, 'app', 'dd if=/dev/zero of=/data/big bs=1M')).rejects.toThrow('No space left');
  await inside(user, 'app', `sync /data/big; ${overwrite}`);
  await user.ok('rm', '-f', 'app');
  await runOn(storer, 'db', 'rm /data/big; touch /data/more; sync /data/more');
});

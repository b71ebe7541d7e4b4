/** A target keeps the directory that it had at its start, also after the host has unmounted that disk. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { arm, disarm, enableFailPoints, hasFired } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, runOn, startIdle, statusOf, tryOn } from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/default';

let cluster: Cluster;
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['stores', 'uses']);
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
  await enableFailPoints(stores);
});

afterAll(() => cluster.close());

test('a copy of the pool that is unmounted just before a target admits another host is not served', async () => {
  await createVolume(stores, 'db', { size: '64M' });
  const { id } = await statusOf(stores, 'db');
  const write = (text: string) => inside(uses, 'app', `echo ${text} >/data/file; sync /data/file /data`);
  await startIdle(uses, 'app', 'db');
  await write('old');
  await stores.shellOk(`truncate -s 1G /var/lib/disk; mkfs.ext4 -q /var/lib/disk
    mount /var/lib/disk /mnt; cp -a ${POOL}/. /mnt/; umount /mnt`);
  await write('new');

  const container = `openebs-target-${id}`;
  const runningTarget = () => stores.ok('ps', '-q', '--filter', `name=${container}`);
  const first = await runningTarget();
  await stores.shellOk(`mount /var/lib/disk ${POOL}`);
  await waitFor('a new target has the copy', async () => ![first, ''].includes(await runningTarget()));
  await uses.ok('rm', '-f', 'app');
  const readSpec = () => stores.shellOk(`cat /var/lib/openebs/containers/${container}/spec`);
  await waitFor('the target admits nobody', async () => !(await readSpec()).includes('admit '));

  arm(stores, { action: 'wait', point: 'before updateTarget' });
  const reading = tryOn(uses, 'db', 'cat /data/file');
  await waitFor('the plugin is about to admit the other host', () => hasFired(stores));
  await stores.shellOk(`umount ${POOL}`);
  disarm(stores);

  expect(await reading).toMatchObject({ stdout: 'new\n', stderr: '' });
  expect(await runOn(stores, 'db', 'cat /data/file')).toBe('new');
});

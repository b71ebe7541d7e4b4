/** Two hosts of a cluster and their repositories. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addRepository, makeDirectoryPlace, startSftpServer } from '../../support/backup-servers.js';
import { backUp, expectNoBackupRemains } from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn } from '../../support/product.js';

let cluster: Cluster;
let web1: LabHost;
let web2: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['web1', 'web2'], undefined, { bootScript: withCli() });
  [web1, web2] = cluster.hosts as [LabHost, LabHost];
  for (const host of cluster.hosts) {
    await createVolume(host, `of-${host.name}`, { size: '32M' });
    await runOn(host, `of-${host.name}`, 'head -c 2000000 /dev/urandom > /data/file');
  }
});

afterAll(async () => {
  await cluster.close();
});

test('both back up to one repository at once', async () => {
  await addRepository(web1, 'box', await startSftpServer(web2));
  await Promise.all(cluster.hosts.map((host) => backUp(host, `of-${host.name} --repo box`)));
  const names = await openebsOk(web2, "backup ls --repo box --format '{{.Name}}'");
  expect(names.trim().split('\n').toSorted()).toEqual(['of-web1', 'of-web2']);
});

test('a host without the directory of a repository can list it, and fails to back up to it', async () => {
  const place = await makeDirectoryPlace(web1);
  await addRepository(web1, 'disk', place);
  await backUp(web1, 'of-web1 --repo disk');
  expect(await openebsOk(web2, "backup ls --repo disk --format '{{.Name}}'")).toBe('of-web1\n');
  await makeDirectoryPlace(web2);
  const { code, stderr } = await openebs(web1, 'backup create of-web2 --repo disk --yes');
  expect([code, stderr]).toEqual([1, expect.stringMatching(/for host web2.*mount the same directory/)]);
  expect(await web2.shellOk(`ls -A ${place.url}`)).toBe('');
  await expectNoBackupRemains(web2);
});

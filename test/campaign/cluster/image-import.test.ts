/**
 * After an upgrade, a host imports the image of its containers. Here the import lasts until the test ends it.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { HealthMessage } from '../../../src/admin/messages/health.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { admin, closeAll, initCluster, joinCluster, startHosts } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, disablePlugin, runOn, tryOn } from '../../support/product.js';

let hosts: LabHost[];

beforeAll(async () => {
  hosts = await startHosts(['import-a', 'import-b']);
  await joinCluster(hosts[1]!, await initCluster(hosts[0]!));
}, 600_000);

afterAll(() => closeAll(hosts));

test('mounts that fail during the import name it, also on other hosts', async () => {
  const [other, importing] = hosts as [LabHost, LabHost];
  await createVolume(other, 'there', { size: '100M' });
  for (const name of ['here', 'served']) await createVolume(importing, name, { size: '100M' });
  await disablePlugin(importing);
  const app = 'cd /var/lib/docker/plugins/*/rootfs/app';
  await importing.shellOk(`docker rm -f $(docker ps -aq); docker rmi -f $(docker images -q openebs/dataplane)
    ${app}; mv image.tar.gz held; mkfifo image.tar.gz`);
  await importing.ok('plugin', 'enable', 'openebs');
  const untilImage = (state: string) =>
    waitFor(
      `the image is ${state}`,
      async () => (await admin<HealthMessage>(importing, 'GET', '/v1/health')).image?.state === state,
      { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
    );
  await untilImage('importing');
  // A volume of the same host needs no container.
  await runOn(importing, 'here', 'true');
  const mounts = [
    [importing, 'there'],
    [other, 'served'],
  ] as const;
  const results = await Promise.all(mounts.map(([host, name]) => tryOn(host, name, 'true')));
  for (const { stderr } of results) expect(stderr).toMatch(/Docker is still importing the image/);
  await importing.shellOk(`${app}; cat held >image.tar.gz`, { timeoutMs: 120_000 });
  await untilImage('ready');
  for (const [host, name] of mounts) await runOn(host, name, 'true');
}, 600_000);

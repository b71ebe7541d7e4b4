/** The rows of test/remedies/ that need lab hosts, and whose state no other test makes. */
import { onTestFinished, test } from 'vitest';
import { withCli } from '../../support/cli.js';
import { killAndWait } from '../../support/crash.js';
import { initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startProductHost } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

const LONG = { timeout: 900_000 };

async function startHost(name: string): Promise<LabHost> {
  const host = await startProductHost({ name, bootScript: withCli() });
  onTestFinished(() => host.close());
  return host;
}

test('a certificate authority that expires soon is replaced', LONG, async () => {
  const host = await startHost('aged');
  await host.shellOk(`cd /var/lib/openebs/certificates
    openssl x509 -in ca.crt -signkey ca.key -days 20 -out /run/short.crt && cat /run/short.crt > ca.crt`);
  await killAndWait(host);
  await followRemedy([host], 'ca-expiring');
  await createVolume(host, 'db', { size: '100M' });
});

test('a full pool of a fixed size is made larger', LONG, async () => {
  const host = await startHost('fixed');
  await host.shellOk('docker openebs pool create fast --size 600M');
  await createVolume(host, 'db', { pool: 'fast', size: '2G' });
  await runOn(host, 'db', '! cat /dev/zero >/data/all; sync /data/all');
  await followRemedy([host], 'pool-image-full', { blanks: { SIZE: '1500M' } });
  await runOn(host, 'db', 'head -c 100M /dev/zero >/data/more; sync /data/more');
});

test('the last of three hosts goes on alone', LONG, async () => {
  const [last, ...lost] = [await startHost('last'), await startHost('lost1'), await startHost('lost2')];
  const token = await initCluster(last);
  for (const host of lost) await joinCluster(host, token);
  await waitForVoters(last, 3);
  await createVolume(last, 'db', { size: '100M' });
  for (const host of lost) await host.powerOff();
  await followRemedy([last], 'etcd-majority-lost');
  await runOn(last, 'db', 'true');
});

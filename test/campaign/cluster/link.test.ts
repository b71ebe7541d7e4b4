/**
 * The link between hosts that share the user's etcd, as "docker openebs doctor" uses it to compare their
 * clocks.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { checksOf, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { disablePlugin } from '../../support/product.js';

let cluster: Cluster;
let local: LabHost;
let reachable: LabHost;

beforeAll(async () => {
  const settingsOf = ({ name }: LabHost) => ({
    ...(name.includes('local') && { TARGET_ADDRESS: '127.0.0.1' }),
  });
  cluster = await startCluster(['local', 'reachable'], settingsOf, { bootScript: withCli() });
  [local, reachable] = cluster.hosts as [LabHost, LabHost];
});

afterAll(() => cluster.close());

const listeners = (host: LabHost) => host.shellOk("ss -Hltn 'sport = :23792'");

/** The record with the certificate of a host follows its start. */
function untilClockIsRead(host: LabHost): Promise<unknown> {
  return waitFor(
    'the doctor has read the other clock',
    async () => (await checksOf(host)).get('clocks')?.includes('1 other host'),
    { ignoreErrors: true },
  );
}

test('a host with only a loopback address does not listen, and can call the other one', async () => {
  await untilClockIsRead(local);
  expect((await checksOf(local)).get('other hosts')).toContain('1 host answers on the port of the link');
  expect(await listeners(reachable)).toContain(`${reachable.address}:23792`);
  expect(await listeners(local)).toBe('');
  expect((await checksOf(reachable)).has('clocks')).toBe(false);
});

test('after a restart with an address, both hosts accept its new key, also while etcd is down', async () => {
  await disablePlugin(local);
  await local.shellOk(
    `docker plugin set openebs TARGET_ADDRESS=${local.address} && docker plugin enable openebs`,
  );
  await untilClockIsRead(reachable);
  await untilClockIsRead(local);
  await cluster.stopEtcd();
  for (const host of cluster.hosts) expect((await checksOf(host)).get('clocks')).toContain('1 other host');
});

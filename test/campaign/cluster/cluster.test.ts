import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { ClusterMessage } from '../../../src/admin/messages/cluster.js';
import type { NodesMessage } from '../../../src/admin/messages/nodes.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  createVolume,
  disablePlugin,
  driverCall,
  recordsOf,
  runOn,
  statusOf,
  cleanUp,
  tryOn,
} from '../../support/product.js';

let cluster: Cluster;
let hosts: readonly LabHost[];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['a', 'b', 'c'], (host) =>
    host.name === 'b' ? { TARGET_ADDRESS: '127.0.0.1' } : {},
  );
  hosts = cluster.hosts;
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
}, 240_000);

afterEach(async () => {
  for (const host of hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

const volumesOn = (host: LabHost): Promise<string> => host.ok('volume', 'ls', '-q');
const keysBelow = async (prefix: string): Promise<string[]> =>
  (await recordsOf(c)).map(({ key }) => key).filter((key) => key.startsWith(`/openebs/${prefix}/`));

const statesSeenBy = async (host: LabHost): Promise<string> => {
  const { nodes } = JSON.parse(await askAdmin(host, '/v1/nodes')) as NodesMessage;
  return nodes.map(({ hostname, state, self }) => `${hostname} ${state}${self ? ' self' : ''}`).join(', ');
};

const clusterSeenBy = async (host: LabHost) =>
  JSON.parse(await askAdmin(host, '/v1/cluster')) as ClusterMessage;

test('all hosts report the same cluster and the state of each other', async () => {
  // The first host writes the record after it has imported the image.
  const clusters = await waitFor('all hosts have read the record of the cluster', async () => {
    const seen = await Promise.all(hosts.map(clusterSeenBy));
    if (seen.every(({ id, etcd }) => id !== null && etcd.usable)) return seen;
    return expect.fail(JSON.stringify(seen));
  });
  expect(new Set(clusters.map(({ id }) => id)).size).toBe(1);
  expect(clusters.map(({ etcd }) => etcd.own)).toEqual([false, false, false]);
  expect(await statesSeenBy(b)).toBe('a alive, b alive self, c alive');
});

test('parallel creates of one name on several hosts all succeed and create one volume', async () => {
  const calls = [...hosts, ...hosts, ...hosts].map((host) =>
    host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=200M', 'db'),
  );
  for (const { code, stderr } of await Promise.all(calls)) expect(stderr + String(code)).toBe('0');
  expect(await keysBelow('volumes')).toEqual(['/openebs/volumes/db']);
  expect(await keysBelow('targets')).toHaveLength(1);
  const seen = await Promise.all(hosts.map((host) => statusOf(host, 'db')));
  expect(new Set(seen.map(({ id, node, target, state }) => [id, node, target, state].join())).size).toBe(1);
  const targets = await Promise.all(
    hosts.map((host) => host.ok('ps', '-q', '-f', 'label=openebs.role=target')),
  );
  expect(targets.filter((found) => found !== '')).toHaveLength(1);
});

test('one of several parallel creates with different options succeeds, and the others fail with an error that names the difference', async () => {
  const answers = await Promise.all(
    hosts.map((host, index) =>
      driverCall(host, 'Create', { Name: 'db', Opts: { size: `${String(index + 1)}G` } }),
    ),
  );
  const errors = answers.map((answer) => String(answer['Err'])).filter((text) => text !== '');
  expect(errors).toHaveLength(2);
  for (const text of errors)
    expect(text).toMatch(/^volume db already exists with other options: size is \d GiB, requested \d GiB/);
  expect(await keysBelow('volumes')).toHaveLength(1);
});

test('a volume that is removed on one host is gone on all hosts, and its name can be used again', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const first = await statusOf(b, 'db');
  for (const host of hosts) expect(await volumesOn(host)).toBe('db');
  await c.ok('volume', 'rm', 'db');
  for (const host of hosts) {
    await waitFor('the volume is not listed', async () => (await volumesOn(host)) === '');
    expect((await host.docker('volume', 'inspect', 'db')).stderr).toMatch(/no such volume/i);
  }
  await createVolume(c, 'db', { size: '400M', fs: 'xfs' });
  const second = await statusOf(a, 'db');
  expect(second).toMatchObject({ size: '400 MiB', fs: 'xfs', state: 'ready' });
  expect(second.id).not.toBe(first.id);
  await a.shellOk(`test ! -e /var/lib/openebs/pools/default/${first.id}`);
});

test('hosts can use a volume one after another with the same data, and any host can remove the volume', async () => {
  await createVolume(a, 'db', { size: '200M' });
  for (const [index, host] of [b, c, a, b].entries()) {
    await runOn(
      host,
      'db',
      `test $(cat /data/turn 2>/dev/null || echo 0) = ${String(index)}; echo ${String(index + 1)} > /data/turn`,
    );
  }
  await waitFor('the volume is detached', async () => (await statusOf(c, 'db')).attachedTo === '');
  await c.ok('volume', 'rm', 'db');
  expect(await a.ok('ps', '-aq', '-f', 'label=openebs.role=target')).toBe('');
});

test('other hosts can use a volume that is served on loopback only after TARGET_ADDRESS is set, as the error message says', async () => {
  await createVolume(b, 'db', { size: '200M' });
  await runOn(b, 'db', 'echo kept > /data/file');
  const refused = await tryOn(a, 'db', 'true');
  expect(refused.stderr).toMatch(
    /served on loopback \(127\.0\.0\.1\) of host b, .*On that host, set TARGET_ADDRESS/,
  );
  expect(await statusOf(a, 'db')).toMatchObject({ attachedTo: '' });
  await disablePlugin(b);
  await b.ok('plugin', 'set', 'openebs', `TARGET_ADDRESS=${b.address}`);
  await b.ok('plugin', 'enable', 'openebs');
  await waitFor('the target has the new address', async () =>
    (await statusOf(a, 'db')).target.startsWith(`${b.address}:`),
  );
  expect(await runOn(a, 'db', 'cat /data/file')).toBe('kept');
});

test('a volume can be removed while the plugin of its host is disabled, and its name is free when that host has finished the removal', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const { id } = await statusOf(b, 'db');
  // Disabled in good order: the other hosts know which containers this host has.
  await disablePlugin(a);
  await waitFor('host a has no heartbeat', async () => (await keysBelow('alive')).length === 2);
  expect(await statesSeenBy(c)).toBe('a unavailable, b alive, c alive self');
  const lost = await tryOn(c, 'db', 'true');
  expect(lost.stderr).toMatch(
    /its data is on host a, which has been unavailable for \d+ s: bring that host back/,
  );
  await b.ok('volume', 'rm', 'db');
  expect(await volumesOn(b)).toBe('');
  const again = await b.docker('volume', 'create', '-d', 'openebs', '-o', 'size=300M', 'db');
  expect(again.stderr).toMatch(
    /is being removed: host a, .*is unavailable\. The removal finishes when that host is back/,
  );
  await a.ok('plugin', 'enable', 'openebs');
  await waitFor('host a has removed the volume', async () => (await keysBelow('volumes')).length === 0, {
    timeoutMs: LONG_WAIT_MS,
  });
  await a.shellOk(`test ! -e /var/lib/openebs/pools/default/${id}`);
  await createVolume(b, 'db', { size: '300M' });
  expect(await statusOf(a, 'db')).toMatchObject({ size: '300 MiB' });
});

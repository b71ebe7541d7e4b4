/** A host uses a volume of another host and loses its network in different ways. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startIdle, statusOf } from '../../support/product.js';

let cluster: Cluster;
let user: LabHost;
let storing: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['user', 'storing'], () => ({ FAILOVER_AFTER: '1h' }));
  [user, storing] = cluster.hosts as [LabHost, LabHost];
  await createVolume(storing, 'db', { size: '200M' });
  const script =
    'n=0; while :; do n=$((n + 1)); echo $n >>/data/log; sync /data/log; echo $n; sleep 0.2; done';
  await user.ok(
    'run',
    '-d',
    '--name',
    'writer',
    '--network',
    'none',
    '-v',
    'db:/data',
    'lab',
    'sh',
    '-c',
    script,
  );
});

afterAll(async () => {
  await cluster.close();
});

const written = async (): Promise<number> => Number(await user.ok('logs', '--tail', '1', 'writer'));

/**
 * Waits until the writer continues after the network has returned. Returns how long that took, in
 * milliseconds.
 */
async function waitForWrites(): Promise<number> {
  const beganMs = performance.now();
  const before = await written();
  await waitFor('the writer continues', async () => (await written()) > before + 1);
  return performance.now() - beganMs;
}

test.each([
  [
    'its address was missing for 40 s, as after a pulled cable',
    40_000,
    () => user.shellOk('ip addr flush dev eth0'),
    () => user.shellOk(`ip addr add ${user.address}/24 dev eth0 && ip route add default via 10.99.0.254`),
  ],
  [
    'its interface was down for 13 s',
    13_000,
    () => user.shellOk('ip link set eth0 down'),
    () => user.shellOk('ip link set eth0 up && ip route add default via 10.99.0.254'),
  ],
  ['its packets were dropped for 45 s', 45_000, () => user.cut(), () => user.mend()],
])('a host continues to write within seconds after %s', async (_, ms, takeAway, giveBack) => {
  await takeAway();
  await sleep(ms);
  if (ms > 30_000) expect((await statusOf(user, 'db')).error).toContain('get no answer');
  await giveBack();
  console.log(`the writer waited for ${String(Math.round((await waitForWrites()) / 100) / 10)} s`);
});

test('after the network faults, the volume contains all writes, and the other host can use it', async () => {
  const last = await written();
  await user.ok('rm', '-f', 'writer');
  expect(Number(await runOn(user, 'db', 'tail -n 1 /data/log'))).toBeGreaterThanOrEqual(last);
  await startIdle(storing, 'next', 'db');
});

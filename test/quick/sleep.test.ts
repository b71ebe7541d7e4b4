/** VSMs sleep while no other host needs them (docs/volumes.md). Faults are in test/campaign/sleep. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, withCli } from '../support/cli.js';
import { type Cluster, startCluster } from '../support/cluster.js';
import { waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, inside, recordsOf, runOn, startIdle, statusOf } from '../support/product.js';
import { ASLEEP, targetsOf, untilAsleep } from '../support/sleep.js';

let cluster: Cluster;
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['sleeps', 'wakes'], () => ({ VSM_IDLE: '1s' }), { bootScript: withCli() });
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
  for (const name of ['one', 'two']) await createVolume(stores, name, { size: '100M' });
});

afterAll(async () => {
  await cluster.close();
});

const untilRegistered = (state: string) =>
  waitFor(`the policy vsm says ${state}`, async () => {
    const [entry] = await recordsOf(uses, '/openebs/vsms/one');
    return (entry?.value as { state: string } | undefined)?.state === state;
  });

test('a VSM sleeps, also while its own host uses the volume, and all places say so', async () => {
  await startIdle(stores, 'user', 'one');
  await untilAsleep(stores, 'one', 'two');
  await inside(stores, 'user', 'echo kept > /data/file');
  await stores.ok('restart', '-t', '0', 'user');
  expect(await targetsOf(stores, 'one')).toBe('openebs-target-asleep created');
  await waitFor('the other host knows it', async () => (await statusOf(uses, 'one')).vsm === ASLEEP);
  expect((await openebs(stores, 'status')).stdout).toContain('2 VSMs asleep until another host needs them');
  await untilRegistered('asleep');
  await stores.ok('rm', '-f', 'user');
});

test('the mount of another host wakes it, also after a prune, and that is no repair', async () => {
  await uses.ok(
    'run',
    '-d',
    '--name',
    'user',
    '--network',
    'none',
    '-v',
    'one:/one',
    '-v',
    'two:/two',
    'lab',
  );
  expect(await inside(uses, 'user', 'cat /one/file')).toBe('kept');
  expect(await targetsOf(stores, 'one')).toBe('openebs-target running');
  expect((await statusOf(uses, 'one')).vsm).toBe('awake');
  await untilRegistered('ready');
  await uses.ok('rm', '-f', 'user');
  await untilAsleep(stores, 'one', 'two');
  await stores.ok('container', 'prune', '-f');
  expect(await targetsOf(stores, 'one')).toBe('');
  expect(await runOn(uses, 'one', 'cat /data/file')).toBe('kept');
  expect(await statusOf(stores, 'one')).toMatchObject({ repaired: '', error: '' });
});

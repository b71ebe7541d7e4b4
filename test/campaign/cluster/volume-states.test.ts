/**
 * Two hosts say the same about a volume whose pool is full, whose directory is lost, or whose hosts stop or
 * leave.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, untilStatus, withCli } from '../../support/cli.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, disablePlugin, NO_TRASH, startProductHost, statusOf } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

const hosts: LabHost[] = [];
/** Runs etcd. */
let first: LabHost;
let second: LabHost;

beforeAll(async () => {
  for (const name of ['first', 'second'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, NO_TRASH));
  [first, second] = hosts as [LabHost, LabHost];
  await joinCluster(second, await initCluster(first));
}, 600_000);

afterAll(() => closeAll(hosts));

async function untilShown(some: readonly LabHost[], volume: string, state: string): Promise<void> {
  for (const host of some)
    await expect
      .poll(() => statusOf(host, volume), { timeout: 90_000, interval: 1000 })
      .toMatchObject({ state });
}

function untilFound(host: LabHost, text: RegExp) {
  return untilStatus(host, `the status shows ${text.source}`, ({ findings }) =>
    findings.some(({ level, object, what }) => level === 'wrong' && text.test(`${object}: ${what}`)),
  );
}

const untilWell = (host: LabHost) => untilStatus(host, 'all is well', ({ healthy }) => healthy);

async function fill(host: LabHost, volume: string): Promise<void> {
  // In a nearly full pool, a volume gets its space in steps.
  const script = `while [ $(stat -f -c %a /data) -gt 256 ]; do
    dd if=/dev/zero bs=64k >>/data/all; sync /data/all; sleep 2; done`;
  const write = ['sh', '-c', script];
  const { stderr } = await host.docker(
    'run',
    '--rm',
    '--network',
    'none',
    '-v',
    `${volume}:/data`,
    'lab',
    ...write,
  );
  expect(stderr).toContain('No space left');
}

test('a pool that a container has filled stays a problem until it has space', async () => {
  const pool = '/var/lib/openebs/pools/small';
  await first.shellOk(`mkdir ${pool}; mount -t tmpfs -o size=220M openebs-volatile ${pool}`);
  await createVolume(first, 'thin', { size: '500M', pool: 'small' });
  await fill(first, 'thin');
  await untilFound(second, /pool small is full/);
  await untilShown(hosts, 'thin', 'full');
  await first.shellOk(`mount -o remount,size=400M ${pool}`);
  await untilShown(hosts, 'thin', 'ready');
  await untilWell(second);
}, 400_000);

test('a volume whose directory is deleted is lost, and can be forgotten', async () => {
  await first.shellOk('rm -r /var/lib/openebs/pools/small/v*');
  await untilShown(hosts, 'thin', 'lost');
  await untilFound(second, /^volume thin: lost.*volume forget/);
  await followRemedy([second], 'volume-lost');
}, 400_000);

test('a volume is unavailable while the plugin of its host is disabled', async () => {
  await createVolume(second, 'used', { size: '100M', node: 'second' });
  await second.ok(
    'run',
    '-d',
    '--name',
    'user',
    '--network',
    'none',
    '-v',
    'used:/data',
    'lab',
    'sleep',
    '1000',
  );
  await disablePlugin(second);
  await untilShown([first], 'used', 'unavailable');
  expect((await openebs(first, 'status')).stdout).toMatch(
    /^Waiting for the restart of second[^]*host second: its plugin is stopped/,
  );
  await followRemedy([first, second], 'plugin-stopped');
  await untilShown(hosts, 'used', 'ready');
  await untilWell(first);
  await second.ok('rm', '-f', 'user');
  await second.ok('volume', 'rm', 'used');
}, 900_000);

test('the etcd member notes the image and the settings with which it works', async () => {
  expect(await first.shellOk('cat /var/lib/openebs/etcd-incarnation.json')).toContain('workedWith');
});

test('a volume stays full when the host that has filled it leaves', async () => {
  await createVolume(first, 'filled', { size: '100M', node: 'first' });
  await untilShown(hosts, 'filled', 'ready');
  await fill(second, 'filled');
  await untilShown(hosts, 'filled', 'full');
  const { usedBytes } = await statusOf(first, 'filled');
  expect(await openebs(second, 'cluster leave --yes')).toMatchObject({ code: 0 });
  expect((await openebs(first, 'host ls')).stdout).not.toContain('second');
  expect(await statusOf(first, 'filled')).toMatchObject({ state: 'full', usedBytes });
}, 400_000);

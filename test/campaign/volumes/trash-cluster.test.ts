/**
 * The trash in the life of a cluster. The tests depend on each other. `home` stores the volumes, and `first`
 * runs etcd.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { NodeMessage, NodesMessage } from '../../../src/admin/messages/nodes.js';
import { openebs, rowsIn, withCli } from '../../support/cli.js';
import { failure, LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, clusterOf, GRACE, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, runOn, startProductHost } from '../../support/product.js';
import { deletedNames, untilDeleted } from '../../support/trash.js';

const POOLS = '/var/lib/openebs/pools';

const hosts: LabHost[] = [];
let first: LabHost;
let home: LabHost;
let token: string;

beforeAll(async () => {
  for (const name of ['first', 'home'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, GRACE));
  [first, home] = hosts as [LabHost, LabHost];
  token = await initCluster(first, 1);
}, 300_000);

afterAll(() => closeAll(hosts));

async function command(host: LabHost, words: string): Promise<string> {
  const result = await openebs(host, words);
  if (result.code !== 0) throw new Error(failure(`docker openebs ${words}`, result));
  return result.stdout.trim();
}

/** Restores the volume db with a command on this host, reads it there, and removes it again. */
async function expectRestorable(host: LabHost): Promise<void> {
  await untilDeleted(host, 'db');
  await command(host, 'volume restore db');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'db');
}

async function untilAlive(host: LabHost, count: number): Promise<void> {
  const check = async () => {
    const { nodes } = JSON.parse(await askAdmin(host, '/v1/nodes')) as NodesMessage;
    return nodes.filter(({ since }) => since !== null).length === count;
  };
  await waitFor(`${String(count)} host(s) are available`, check, {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 500,
    ignoreErrors: true,
  });
}

async function untilDisabled(host: LabHost): Promise<void> {
  const isDisabled = async () => (await host.ok('plugin', 'ls', '--format', '{{.Enabled}}')) === 'false';
  await waitFor(`the plugin on ${host.name} is disabled`, isDisabled);
}

test('a host brings its trash into the cluster that it joins', async () => {
  await createVolume(home, 'db', { size: '100M' });
  await runOn(home, 'db', 'echo kept > /data/note');
  await home.ok('volume', 'rm', 'db');
  await joinCluster(home, token);
  await expectRestorable(first);
});

test('the writes of another host get the space of the trash of all pools on a disk, but a thick volume does not', async () => {
  await home.shellOk(`cd /var/lib; truncate -s 2G disk.img; mkfs.ext4 -q disk.img; mkdir disk; mount -o loop disk.img disk
    for pool in old new; do mkdir disk/$pool ${POOLS}/$pool; mount --bind disk/$pool ${POOLS}/$pool; done`);
  for (const name of ['oldest', 'newer'])
    await createVolume(home, name, { pool: 'old', size: '650M', provision: 'thick' });
  await waitFor(
    'the other host knows that the disk is almost full',
    async () => {
      const nodes = rowsIn<NodeMessage>(await command(first, 'host ls --format json'));
      return nodes.some(({ pools }) => (pools['new']?.freeBytes ?? Infinity) < 700 * 2 ** 20);
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 2000 },
  );
  await first.ok('volume', 'rm', 'oldest', 'newer');
  const thick = { pool: 'new', size: '800M', provision: 'thick', node: 'home' };
  await expect(createVolume(first, 'thick', thick)).rejects.toThrow('volume rm --now ID');
  await createVolume(first, 'thin', { pool: 'new', size: '2G', node: 'home' });
  await runOn(first, 'thin', 'echo small > /data/note');
  expect(await deletedNames(first)).toHaveLength(3);
  await runOn(first, 'thin', 'dd if=/dev/zero of=/data/big bs=1M count=1300 conv=fsync');
  await untilDeleted(first, 'db');
  await waitFor('the other host reports the purges', async () =>
    (await openebs(first, 'status')).stdout.includes('host home purged'),
  );
  await command(first, 'volume rm --now thin');
});

test('the trash survives the restore of a backup, and a recovery', async () => {
  await createVolume(home, 'known', { size: '100M' });
  await runOn(home, 'known', 'echo kept > /data/note');
  const { file } = JSON.parse(await command(first, 'cluster state-backup --format json')) as { file: string };
  await createVolume(home, 'later', { size: '100M' });
  await home.ok('volume', 'rm', 'known', 'later');
  const confirm = `--confirm ${(await clusterOf(first)).id ?? ''}`;
  await command(first, `cluster state-backup restore ${file} ${confirm}`);
  await untilDeleted(first, 'later', 'db');
  expect(await runOn(first, 'known', 'cat /data/note')).toBe('kept');
  await command(first, 'volume restore later');
  await command(first, 'volume rm --now known later');
  await command(first, `cluster recover ${confirm}`);
  await untilAlive(first, 2);
  await expectRestorable(first);
});

test('the trash survives "cluster down"', async () => {
  await command(first, 'cluster down');
  for (const host of hosts) await untilDisabled(host);
  for (const host of hosts) await host.ok('plugin', 'enable', 'openebs');
  await untilAlive(first, 2);
  await expectRestorable(first);
});

test('the trash of a lost host is back with that host, also after "host rm"', async () => {
  await home.powerOff();
  await untilAlive(first, 1);
  expect((await openebs(first, 'volume restore db')).stderr).toContain('host home, which is unavailable');
  await command(first, 'host rm home');
  await untilDeleted(first);
  await home.powerOn();
  await untilAlive(first, 2);
  await expectRestorable(first);
});

test('a host that leaves takes its trash along, and "cluster down --purge" deletes it', async () => {
  await command(home, 'cluster leave --yes');
  expect(await deletedNames(first)).toEqual([]);
  await expectRestorable(home);
  await command(home, `cluster down --purge --confirm ${(await clusterOf(home)).id ?? ''}`);
  await untilDisabled(home);
  expect(await home.shellOk('find /var/lib/openebs -name "*deleted*" -o -name "*trash*"')).toBe('');
});

/**
 * A host or a disk that does not answer affects only its own volumes: the plugin stops, starts and mounts
 * others.
 *
 * The containers write to files that exist. While ext4 still initializes a new file system, a new file would
 * wait for the disk.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import { closeAll, GRACE, initCluster, joinCluster, startHosts } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  statusOf,
} from '../../support/product.js';

let hosts: LabHost[] = [];
let here: LabHost;
let other: LabHost;
const POOL = '/var/lib/openebs/pools/slow';

beforeAll(async () => {
  hosts = await startHosts(['here', 'other'], { ...GRACE, ...NO_TRASH });
  [here, other] = hosts as [LabHost, LabHost];
  // etcd runs only on the host that stays up.
  await joinCluster(other, await initCluster(here));
  await createVolume(here, 'local', { size: '100M' });
});

afterAll(async () => {
  await closeAll(hosts);
});

/**
 * Stops, kills and starts the plugin, as a user and an upgrade do, and uses a volume that has nothing to do
 * with the fault.
 */
async function useOthers(): Promise<void> {
  await disablePlugin(here);
  await here.ok('plugin', 'enable', 'openebs');
  expect(await runOn(here, 'local', 'echo works')).toBe('works');
  await here.killPlugin();
  await waitFor(
    'the plugin runs again',
    async () => (await here.docker('volume', 'inspect', 'local')).code === 0,
  );
  expect(await runOn(here, 'local', 'echo works')).toBe('works');
}

test('while another host does not answer, its volumes block neither the plugin nor other volumes', async () => {
  for (const name of ['unmounted', 'used']) {
    await createVolume(other, name, { size: '100M' });
    await startIdle(here, name, name);
    await inside(here, name, 'for file in /data/first /data/second; do echo synced >$file; sync $file; done');
  }
  await other.cut();
  await inside(here, 'unmounted', 'echo late >> /data/second');
  await here.ok('rm', '-f', 'unmounted');
  await useOthers();
  const error = async () => (await statusOf(here, 'unmounted')).error;
  // The second text is that of a mount: the plugin may still count the container, which Docker lists until
  // its unmount has returned.
  await expect
    .poll(error, { timeout: 120_000, interval: 500 })
    .toMatch(/(wait for|still waits for the disk or) the host that stores its data/);
  await other.mend();
  expect(await runOn(here, 'unmounted', 'cat /data/first /data/second')).toBe('synced\nsynced\nlate');
  expect(await inside(here, 'used', 'echo again > /data/x; sync /data/x; cat /data/first')).toBe('synced');
  await here.ok('rm', '-f', 'used');
});

test('while the disk of a pool is frozen, its volumes block neither the plugin nor other volumes', async () => {
  // The plugin sees disks that are mounted before it starts.
  await disablePlugin(here);
  await here.shellOk(`truncate -s 1G /var/lib/slow.img && mkfs.ext4 -q /var/lib/slow.img
    mkdir ${POOL} && mount -o loop /var/lib/slow.img ${POOL}`);
  await here.ok('plugin', 'enable', 'openebs');
  for (const name of ['slow', 'unused', 'unwanted'])
    await createVolume(here, name, { size: '100M', pool: 'slow' });
  await startIdle(here, 'slow', 'slow');
  await inside(here, 'slow', ': > /data/file; sync /data/file');
  await here.shellOk(`fsfreeze -f ${POOL}`);
  try {
    await inside(here, 'slow', 'echo late >> /data/file');
    await here.ok('rm', '-f', 'slow');
    for (const command of [
      ['run', '--rm', '-v', 'unused:/data', 'lab', 'true'],
      ['volume', 'create', '-d', 'openebs', '-o', 'size=100M', '-o', 'pool=slow', 'new'],
      ['volume', 'rm', 'unwanted'],
    ])
      expect(await here.docker(...command)).toMatchObject({
        stderr: expect.stringMatching(/thaw|still/) as string,
      });
    await useOthers();
  } finally {
    await here.shellOk(`fsfreeze -u ${POOL}`);
  }
  expect(await runOn(here, 'slow', 'cat /data/file')).toBe('late');
  expect(await runOn(here, 'unused', 'echo works')).toBe('works');
  await createVolume(here, 'new', { size: '100M', pool: 'slow' });
  await here.docker('volume', 'rm', 'unwanted');
  expect(await here.ok('volume', 'ls', '-q')).not.toContain('unwanted');
});

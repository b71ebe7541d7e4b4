/** A pool that is too small for its volumes, while containers on another host use them. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, disablePlugin, inside, runOn, startIdle, statusOf } from '../../support/product.js';

const pool = '/var/lib/openebs/pools/small';
const kinds = ['ext4', 'xfs'] as const;
let cluster: Cluster;
let storing: LabHost;
let using: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['storing', 'using']);
  [storing, using] = cluster.hosts as [LabHost, LabHost];
  await disablePlugin(storing);
  await storing.shellOk(`
    fallocate -l 5000M /var/lib/disk; mkfs.ext4 -q -m 0 /var/lib/disk
    mkdir ${pool}; mount -o loop,discard /var/lib/disk ${pool}`);
  await storing.ok('plugin', 'enable', 'openebs');
  await untilAlive(storing, 2);
});

afterAll(() => cluster.close());

test('writers on another host get "no space" when the pool is full, and continue with their data when there is space again', async () => {
  for (const fs of kinds) {
    await createVolume(storing, fs, { fs, size: '10G', pool: 'small' });
    await startIdle(using, `on-${fs}`, fs);
    await inside(using, `on-${fs}`, 'echo kept > /data/note; sync /data/note');
    expect((await statusOf(using, fs)).access).toBe('iscsi');
  }
  // The other host learns the free space of the pool through etcd.
  for (const fs of kinds) {
    const free = () => inside(using, `on-${fs}`, 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4');
    await waitFor(`df shows the pool in ${fs}`, async () => Number(await free()) < 5000);
  }
  const fill = 'dd if=/dev/zero of=/data/big bs=1M conv=fsync';
  const filled = await Promise.all(kinds.map((fs) => using.docker('exec', `on-${fs}`, 'sh', '-c', fill)));
  for (const { stderr } of filled) expect(stderr).toMatch(/No space left on device/);
  // The shell's own echo reports each failure as "I/O error". cat names the cause.
  for (const fs of kinds)
    await inside(using, `on-${fs}`, 'rm /data/big; echo more | cat > /data/more; sync /data/more');
  for (const fs of kinds) {
    await using.ok('rm', '-f', `on-${fs}`);
    expect(await runOn(storing, fs, 'cat /data/note /data/more')).toBe('kept\nmore');
  }
});

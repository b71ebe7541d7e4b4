/**
 * Nobody waits longer for a volume than its last user needs it: after lost unmounts, slow unmounts and killed
 * targets.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  runOn,
  runOnceReleased,
  startIdle,
  statusOf,
  tryOn,
} from '../../support/product.js';

let cluster: Cluster;
let uses: LabHost;
/** Runs etcd. */
let stores: LabHost;
const SMALL = { size: '64M' };
const POOL = '/var/lib/openebs/pools/slow';

beforeAll(async () => {
  cluster = await startCluster(['uses', 'stores'], () => ({}), { engineArgs: ['--live-restore'] });
  [uses, stores] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

test('the volumes of containers that end while the engine restarts are released, and no others', async () => {
  await createVolume(stores, 'far', SMALL);
  await createVolume(uses, 'near', { size: '300M', fs: 'xfs' });
  await createVolume(uses, 'shared', SMALL);
  for (const name of ['far', 'near', 'shared']) await startIdle(uses, name, name);
  await startIdle(uses, 'stays', 'shared');
  const pids = await uses.ok('inspect', '-f', '{{.State.Pid}}', 'far', 'near', 'shared');
  await uses.stopEngine();
  await uses.shellOk(`kill -9 ${pids.replaceAll('\n', ' ')}`);
  await uses.startEngine();
  const isFree = async (name: string) => (await statusOf(stores, name)).attachedTo === '';
  const startedAt = performance.now();
  for (const name of ['far', 'near']) await waitFor(`${name} is free`, () => isFree(name));
  console.log(`free after ${(performance.now() - startedAt).toFixed(0)} ms`);
  expect(await isFree('shared')).toBe(false);
  await inside(uses, 'stays', 'echo kept >/data/file');
  await uses.ok('stop', '-t', '0', 'stays');
  await waitFor('shared is free', () => isFree('shared'));
  expect(await runOnceReleased(stores, 'shared', 'cat /data/file')).toBe('kept');
});

test('writes continue after "docker kill" of a VSM', async () => {
  await createVolume(stores, 'db', SMALL);
  await startIdle(uses, 'user', 'db');
  const { id } = await statusOf(stores, 'db');
  for (let kill = 0; kill < 3; kill++) {
    await stores.ok('kill', `openebs-target-${id}`);
    const startedAt = performance.now();
    await inside(uses, 'user', 'echo line >>/data/file; sync /data/file');
    console.log(`the write took ${(performance.now() - startedAt).toFixed(0)} ms`);
  }
  expect(await inside(uses, 'user', 'wc -l </data/file')).toBe('3');
});

/** Gives the pool `slow` a disk of its own, which a test can freeze. */
async function mountSlowPool(): Promise<void> {
  if ((await stores.shell(`mountpoint -q ${POOL}`)).code === 0) return;
  await disablePlugin(stores);
  await stores.shellOk(`truncate -s 1G /var/lib/slow.img && mkfs.ext4 -q /var/lib/slow.img
    mkdir ${POOL} && mount -o loop /var/lib/slow.img ${POOL}`);
  await stores.ok('plugin', 'enable', 'openebs');
}

test('containers start while the unmounts before them wait for the disk', async () => {
  await mountSlowPool();
  const users = [
    { host: stores, name: 'direct' },
    { host: uses, name: 'remote' },
  ];
  for (const { host, name } of users) {
    await createVolume(stores, name, { ...SMALL, pool: 'slow' });
    await startIdle(host, name, name);
    await inside(host, name, 'echo kept >/data/file; sync -f /data/file');
  }
  await stores.shellOk(`fsfreeze -f ${POOL}`);
  try {
    const replace = async ({ host, name }: (typeof users)[number]) => {
      await host.ok('stop', '-t', '0', name);
      await startIdle(host, `${name}-next`, name);
    };
    await Promise.all(users.map(replace));
  } finally {
    await stores.shellOk(`fsfreeze -u ${POOL}`);
  }
  for (const { host, name } of users) {
    expect(await inside(host, `${name}-next`, 'echo more >>/data/file; cat /data/file')).toBe('kept\nmore');
    await host.ok('rm', '-f', `${name}-next`);
  }
  expect(await runOn(uses, 'direct', 'cat /data/file')).toBe('kept\nmore');
  expect(await runOn(stores, 'remote', 'cat /data/file')).toBe('kept\nmore');
});

test('a container on another host waits for a slow release, and starts when that is done', async () => {
  await mountSlowPool();
  await createVolume(stores, 'moves', { ...SMALL, pool: 'slow' });
  await startIdle(stores, 'first', 'moves');
  await inside(stores, 'first', 'echo kept >/data/file');
  expect((await tryOn(uses, 'moves', 'true')).stderr).toContain('stop the containers that use it there');
  await stores.shellOk(`fsfreeze -f ${POOL}`);
  const stopping = stores.docker('stop', '-t', '0', 'first');
  try {
    await waitFor(
      'the engine has sent the unmount',
      async () => (await statusOf(stores, 'moves')).mountsHere === 0,
    );
    expect((await tryOn(uses, 'moves', 'true')).stderr).toContain('which is still releasing it');
  } finally {
    await stores.shellOk(`fsfreeze -u ${POOL}`);
  }
  expect(await runOn(uses, 'moves', 'cat /data/file')).toBe('kept');
  await stopping;
});

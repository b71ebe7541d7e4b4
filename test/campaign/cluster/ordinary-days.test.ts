/**
 * What people, engines and disks do on ordinary days, while two hosts share volumes. No written data may be
 * lost without an error.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { createEngineProxy, type EngineProxy } from '../../support/engine-proxy.js';
import { LONG_WAIT_MS, sleep, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { registryName, registryStorage, startRegistry } from '../../support/lab-seed.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
} from '../../support/product.js';

let cluster: Cluster;
let uses: LabHost;
/** Has the data of all volumes, and runs etcd. */
let stores: LabHost;
let proxy: EngineProxy;

beforeAll(async () => {
  cluster = await startCluster(['uses', 'stores'], () => ({ ...NO_TRASH, FAILOVER_AFTER: '20s' }));
  [uses, stores] = cluster.hosts as [LabHost, LabHost];
  proxy = createEngineProxy(uses);
  await proxy.listen();
  await disablePlugin(uses);
  await uses.ok('plugin', 'set', 'openebs', `DOCKER_SOCKET=${proxy.path}`);
  await uses.ok('plugin', 'enable', 'openebs');
});

afterEach(async () => {
  proxy.pass();
  await uses.docker('rm', '-f', 'user');
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  proxy.close();
  await cluster.close();
});

test('a volume is either removed or used, if a container on another host starts during "docker volume rm"', async () => {
  const outcomes = new Set<string>();
  for (let delayMs = 0; delayMs < 2000; delayMs += 250) {
    await createVolume(stores, 'db', { size: '64M' });
    const starting = uses.docker(
      ...['run', '-d', '--name', 'user', '--network', 'none', '-v', 'db:/data', 'lab'],
      ...['sh', '-c', 'echo kept > /data/file; sync /data/file; exec sleep 1000'],
    );
    await sleep(delayMs);
    const removal = await stores.docker('volume', 'rm', 'db');
    const started = await starting;
    // Without the volume, the engine creates a local one of that name.
    const driver = (await uses.docker('inspect', '--format', '{{(index .Mounts 0).Driver}}', 'user')).stdout;
    const isUsed = started.code === 0 && driver.startsWith('openebs');
    outcomes.add(`${removal.code === 0 ? 'removed' : 'kept'}, ${isUsed ? 'used' : 'not used'}`);
    if (isUsed) {
      expect(removal.stderr).toMatch(/volume db .*(in use|belongs to|used)/);
      expect(await inside(uses, 'user', 'cat /data/file')).toBe('kept');
    }
    await uses.docker('rm', '-f', 'user');
    await uses.docker('volume', 'rm', 'db');
    await stores.docker('volume', 'rm', 'db');
  }
  expect(outcomes).not.toContain('removed, used');
});

test('a host keeps the volumes of its containers while its engine does not answer after a reboot', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await startIdle(uses, 'user', 'db', '--restart', 'always');
  proxy.hold();
  await uses.reboot(() => proxy.listen());
  await waitFor('the container runs again', async () => (await inside(uses, 'user', 'echo up')) === 'up', {
    timeoutMs: LONG_WAIT_MS,
    ignoreErrors: true,
  });
  // Without a heartbeat, others could take the volume over after 20 s.
  const untilMs = performance.now() + 45_000;
  while (performance.now() < untilMs) {
    expect((await tryOn(stores, 'db', 'true')).stderr).toMatch(/in use on host uses/);
    await inside(uses, 'user', 'echo more >> /data/file; sync /data/file');
    await sleep(1000);
  }
});

test('volumes keep working after "chown -R" and "chmod -R" of the directories of the plugin', async () => {
  for (const name of ['near', 'far']) await createVolume(stores, name, { size: '100M' });
  const writers = [await startWriter(uses, 'far', 'far'), await startWriter(stores, 'near', 'near')];
  for (const host of cluster.hosts)
    await host.shellOk('chown -R 1000:1000 /var/lib/openebs; chmod -R u=rwX,go= /var/lib/openebs');
  for (const writer of writers) await writer.waitForPasses();
  const { id } = await statusOf(stores, 'far');
  await stores.ok('restart', '-t', '1', `openebs-target-${id}`);
  await disablePlugin(stores);
  await stores.ok('plugin', 'enable', 'openebs');
  for (const writer of writers) await writer.waitForPasses();
  for (const writer of writers) await writer.finish();
  for (const host of cluster.hosts) await host.ok('rm', host === uses ? 'far' : 'near');
  expect(await runOn(uses, 'near', 'ls /data/load')).toBe('/data/load');
  expect(await runOn(stores, 'far', 'ls /data/load')).toBe('/data/load');
});

/**
 * Creates the pool `disk` on `stores`, on a disk whose file is /var/lib/NAME. `/var/lib/held` shows it even
 * after an unmount.
 */
async function createPool(name: string): Promise<void> {
  await stores.shellOk(`truncate -s 500M /var/lib/${name} && mkfs.ext4 -q /var/lib/${name}
    mkdir -p /var/lib/openebs/pools/${name} /var/lib/held && mount -o loop /var/lib/${name} /var/lib/openebs/pools/${name}
    mount --bind /var/lib/openebs/pools/${name} /var/lib/held`);
}

test('while a disk hangs and after it was exchanged for a copy, containers get their data or an error', async () => {
  await createPool('hung');
  const pool = '/var/lib/openebs/pools/hung';
  for (const name of ['near', 'far']) await createVolume(stores, name, { size: '100M', pool: 'hung' });
  await createVolume(stores, 'other', { size: '100M' });
  await runOn(uses, 'far', 'echo one > /data/one');
  await startIdle(stores, 'user', 'near');
  await inside(stores, 'user', 'echo one > /data/one; sync /data/one');
  await stores.shellOk('sync -f /var/lib/held; cp /var/lib/hung /var/lib/hung-copy');
  await inside(stores, 'user', 'echo late > /data/late; sync /data/late');
  await stores.shellOk('fsfreeze -f /var/lib/held');
  try {
    expect(await runOn(uses, 'other', 'echo fine')).toBe('fine');
    await stores.shellOk(`umount -l ${pool} && mount -o loop /var/lib/hung-copy ${pool}`);
    await waitFor('the status names the exchange', async () =>
      /replaced|lacks the last writes/.test((await statusOf(stores, 'near')).error),
    );
    expect(await runOn(uses, 'other', 'echo fine')).toBe('fine');
    expect((await tryOn(stores, 'near', 'ls /data')).stderr).toMatch(/replaced|lacks the last writes/);
  } finally {
    await stores.shellOk('fsfreeze -u /var/lib/held; umount /var/lib/held');
  }
  await stores.ok('rm', '-f', 'user');
  const note = await waitFor(
    'the volume is refused until somebody decides',
    async () =>
      /lacks the last writes .* delete (\S+outdated)/.exec((await statusOf(stores, 'near')).error)?.[1],
  );
  await stores.shellOk(`rm ${note}`);
  expect(await runOn(stores, 'near', 'ls -A /data')).toBe('one');
  expect(await runOn(uses, 'far', 'echo two > /data/two; ls /data')).toBe('one\ntwo');
});

test('after a disk was pulled, an older copy of it is used only when somebody decides so', async () => {
  await createPool('pulled');
  const pool = '/var/lib/openebs/pools/pulled';
  await createVolume(stores, 'db', { size: '100M', pool: 'pulled' });
  await startIdle(uses, 'user', 'db');
  await inside(uses, 'user', 'echo one > /data/one; sync /data/one');
  // A target knows the time of the last write in whole seconds.
  await stores.shellOk('sync -f /var/lib/held; cp /var/lib/pulled /var/lib/pulled-copy; sleep 1');
  await inside(uses, 'user', 'echo late > /data/late; sync /data/late');
  // As for a pulled disk, each access fails from now on.
  await stores.shellOk(`xfs_io -x -c 'shutdown -f' ${pool}`);
  await uses.docker('exec', 'user', 'sh', '-c', 'echo lost > /data/lost; sync /data/lost');
  await stores.shellOk(
    `umount -l ${pool}; umount -l /var/lib/held; mount -o loop /var/lib/pulled-copy ${pool}`,
  );
  const note = await waitFor(
    'the status names the older disk',
    async () =>
      /lacks the last writes .* delete (\S+outdated)/.exec((await statusOf(stores, 'db')).error)?.[1],
    { timeoutMs: LONG_WAIT_MS },
  );
  await uses.ok('rm', '-f', 'user');
  expect((await tryOn(uses, 'db', 'true')).stderr).toContain(note);
  await stores.shellOk(`rm ${note}`);
  expect(await runOn(uses, 'db', 'cat /data/one')).toBe('one');
});

test('a stopped container keeps its volume on a host where the plugin has no alias', async () => {
  const host = await startLabHost({ name: 'plain' });
  try {
    const storage = await registryStorage((name) => startLabHost({ name, images: false }));
    const registry = await startRegistry(host, storage);
    const settings = [`ETCD_ENDPOINTS=http://${stores.address}:2379`, `TARGET_ADDRESS=${host.address}`];
    await host.ok('plugin', 'install', '--grant-all-permissions', registryName, ...settings);
    await registry.stop();
    await untilAlive(stores, 3);
    await createVolume(stores, 'db', { size: '100M' });
    const mount = `type=volume,volume-driver=${registryName},source=db,target=/data`;
    await host.ok('create', '--name', 'user', '--network', 'none', '--mount', mount, 'lab');
    expect((await stores.docker('volume', 'rm', 'db')).stderr).toContain('user on host plain');
    await host.ok('rm', 'user');
  } finally {
    await host.close();
  }
});

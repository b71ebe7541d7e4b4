/** What happens to hosts, disks and containers while VSMs are asleep, or while they wake. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  disablePlugin,
  driverCall,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
} from '../../support/product.js';
import { targetsOf, untilAsleep } from '../../support/sleep.js';

const POOL = '/var/lib/openebs/pools/own';
const SMALL = { size: '100M' };
let cluster: Cluster;
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  const bootScript = `[ -e /var/lib/own ] || { truncate -s 1G /var/lib/own && mkfs.ext4 -q /var/lib/own; }
    mkdir -p ${POOL} && mount -o loop /var/lib/own ${POOL}`;
  // The last host runs etcd, so that the others can be cut off.
  cluster = await startCluster(['stores', 'uses', 'etcd'], () => ({ ...NO_TRASH, VSM_IDLE: '1s' }), {
    bootScript,
  });
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  for (const host of [uses, stores]) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

const untilError = (volume: string, text: string) =>
  waitFor(`the status says "${text}"`, async () => (await statusOf(stores, volume)).error.includes(text), {
    ignoreErrors: true,
  });

test('after a prune of all containers and images, the next mount makes both anew without a repair', async () => {
  await createVolume(stores, 'db', SMALL);
  await runOn(uses, 'db', 'echo kept > /data/file');
  await untilAsleep(stores, 'db');
  // Keeps the image of the tests. Without the keeper, no container uses the image of the plugin.
  await stores.ok('run', '-d', '--name', 'other', '--network', 'none', 'lab');
  await stores.ok('rm', '-f', 'openebs-keeper');
  await stores.ok('system', 'prune', '-af');
  expect(await runOn(uses, 'db', 'cat /data/file')).toBe('kept');
  expect(await statusOf(stores, 'db')).toMatchObject({ repaired: '', error: '' });
});

test('a VSM whose data is gone makes no attempt to sleep, and sleeps when the data is back', async () => {
  await createVolume(stores, 'db', { ...SMALL, pool: 'own' });
  await createVolume(stores, 'other', SMALL);
  await runOn(uses, 'db', 'echo kept > /data/file');
  await untilAsleep(stores, 'db');
  const { id } = await statusOf(stores, 'db');
  // After an upgrade, the plugin puts each sleeping VSM to sleep again, with its new image.
  await stores.shellOk(`mv ${POOL}/${id} ${POOL}/away
    echo older >/var/lib/openebs/containers/openebs-target-${id}/asleep`);
  await untilError('db', 'is missing');
  await runOn(uses, 'other', 'true');
  await untilAsleep(stores, 'other');
  expect(stores.log()).not.toContain('cannot put the VSM to sleep');
  await stores.shellOk(`mv ${POOL}/away ${POOL}/${id}`);
  expect(await runOn(uses, 'db', 'cat /data/file')).toBe('kept');
  await untilAsleep(stores, 'db');
});

test('a restart of the engine and a reboot wake only what another host has attached', async () => {
  for (const name of ['idle', 'near', 'far']) await createVolume(stores, name, SMALL);
  await startIdle(stores, 'user', 'near', '--restart', 'always', '--stop-timeout', '0');
  const writer = await startWriter(uses, 'user', 'far');
  await untilAsleep(stores, 'idle', 'near');
  const sleepers = () => stores.ok('ps', '-aq', '-f', 'name=-asleep', '-f', 'status=created');
  const before = await sleepers();
  await stores.stopEngine();
  await stores.startEngine();
  await writer.waitForPasses(1);
  await writer.finish();
  expect(await targetsOf(stores, 'far')).toMatch(/^openebs-target/);
  await stores.reboot();
  await untilAlive(uses, 3);
  await inside(stores, 'user', 'echo kept > /data/file');
  await untilAsleep(stores, 'far');
  expect((await sleepers()).split('\n')).toEqual(expect.arrayContaining(before.split('\n')));
});

test('a VSM stays awake for a host that is idle and cut off', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  await startIdle(uses, 'user', 'db');
  const startedAt = () => stores.ok('ps', '-q', '-f', 'label=openebs.volume=db');
  const before = await startedAt();
  await uses.cut();
  try {
    await untilAlive(stores, 2);
    expect(await targetsOf(stores, 'db')).toBe('openebs-target running');
    expect(await startedAt()).toEqual(before);
  } finally {
    await uses.mend();
  }
  await inside(uses, 'user', 'echo kept > /data/file; sync /data/file');
  await untilAlive(stores, 3);
});

test('a VSM wakes at another port if a program has taken its own meanwhile', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  const { target } = await statusOf(stores, 'db');
  const listen = `require('net').createServer((client) => client.destroy()).listen(${target.split(':')[1] ?? ''}, () => console.log('listens'))`;
  const program = stores.spawn(process.execPath, ['-e', listen]);
  try {
    await waitFor('the program listens', () => program.output().includes('listens'));
    expect(await tryOn(uses, 'db', 'true')).toMatchObject({ code: 0 });
    expect((await statusOf(stores, 'db')).target).not.toBe(target);
  } finally {
    await program.stop();
  }
});

test('a VSM that somebody starts falls asleep again, and only the keeper stays after its volume', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  await stores.ok('start', `openebs-target-${(await statusOf(stores, 'db')).id}-asleep`);
  await untilAsleep(stores, 'db');
  await stores.ok('volume', 'rm', 'db');
  await waitFor(
    'only the keeper is left',
    async () =>
      (await stores.ok('ps', '-a', '--format', '{{.Names}}', '-f', 'label=openebs.role')) ===
      'openebs-keeper',
  );
});

test('what happens to the files of volumes that have been idle for long is still noticed', async () => {
  const names = ['replaced', 'overwritten', 'missing'];
  for (const name of names) await createVolume(stores, name, SMALL);
  for (const name of names.slice(0, 2)) await startIdle(stores, name, name);
  await untilAsleep(stores, ...names);
  // No event tells that the plugin has stopped checking them.
  await sleep(45_000);
  const changes = [
    'cp disk.img new; mv new disk.img',
    'cp disk.img copy; cp copy disk.img',
    'mv disk.img away',
  ];
  for (const [index, name] of names.entries()) {
    const { id } = await statusOf(stores, name);
    await stores.shellOk(`cd /var/lib/openebs/pools/default/${id}; ${changes[index] ?? ''}`);
  }
  await untilError('replaced', 'was replaced while containers used it');
  await untilError('overwritten', 'another program has written into');
  await untilError('missing', 'is missing');
});

test('with sleeping VSMs, a frozen pool does not keep the plugin from stopping and starting', async () => {
  for (const name of ['used', 'free']) await createVolume(stores, name, { ...SMALL, pool: 'own' });
  await startIdle(stores, 'user', 'used');
  await untilAsleep(stores, 'used', 'free');
  await inside(stores, 'user', 'echo kept > /data/file');
  // The plugin trusts a pool for a moment after each write to it.
  await sleep(2000);
  await stores.shellOk(`fsfreeze -f ${POOL}`);
  try {
    const stopping = stores.docker('stop', '-t', '0', 'user');
    expect((await tryOn(stores, 'free', 'true')).stderr).toContain('does not answer');
    await stopping;
    await disablePlugin(stores);
    await stores.ok('plugin', 'enable', 'openebs');
    await waitFor('the plugin works', async () => (await askAdmin(stores, '/v1/health')).includes('"node"'), {
      ignoreErrors: true,
    });
    await createVolume(stores, 'other', SMALL);
  } finally {
    await stores.shellOk(`fsfreeze -u ${POOL}`);
  }
  const read = async () => (await tryOn(stores, 'used', 'cat /data/file')).stdout === 'kept\n';
  await waitFor('the volume works again', read);
});

test('VSMs sleep and wake after a copy of the directories of the containers was written over them', async () => {
  for (const name of ['db', 'used']) await createVolume(stores, name, SMALL);
  await startIdle(uses, 'user', 'used');
  await untilAsleep(stores, 'db');
  await stores.shellOk(
    'cd /var/lib; cp -a openebs/containers copy; cp -a copy/. openebs/containers; rm -r copy',
  );
  await uses.ok('rm', '-f', 'user');
  await runOn(uses, 'db', 'true');
  await untilAsleep(stores, 'db', 'used');
});

test('volumes work while the keeper is paused', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  await stores.ok('pause', 'openebs-keeper');
  try {
    await runOn(stores, 'db', 'echo kept > /data/file');
    expect(await runOn(uses, 'db', 'cat /data/file')).toBe('kept');
    expect((await statusOf(stores, 'db')).error).toBe('');
  } finally {
    await stores.ok('unpause', 'openebs-keeper');
  }
});

test('while the keeper is paused, volumes can be created, and other hosts can mount them', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  await stores.ok('pause', 'openebs-keeper');
  const names = ['one', 'two', 'three', 'four', 'five', 'six', 'seven', 'eight'];
  try {
    await Promise.all(names.map((name) => createVolume(stores, name, SMALL)));
    for (const name of names) await runOn(uses, name, 'echo kept > /data/file');
  } finally {
    await stores.ok('unpause', 'openebs-keeper');
  }
  await untilAsleep(stores, ...names);
});

test('volumes that were prepared for a container are released if Docker does not mount them', async () => {
  for (const name of ['first', 'second']) await createVolume(stores, name, SMALL);
  await untilAsleep(stores, 'first', 'second');
  await uses.ok('create', '--network', 'none', '-v', 'first:/first', '-v', 'second:/second', 'lab');
  const since = String(Date.now() / 1000);
  await driverCall(uses, 'Mount', { Name: 'first', ID: 'test' });
  const period = ['--since', since, '--until', String(Date.now() / 1000), '--format', '{{.Action}}'];
  await waitFor(
    'the second volume is free',
    async () => (await statusOf(stores, 'second')).attachedTo === '',
  );
  expect(await uses.ok('events', ...period, '-f', 'label=openebs.volume=second')).toContain('create');
  await runOn(stores, 'second', 'true');
  await driverCall(uses, 'Unmount', { Name: 'first', ID: 'test' });
});

test('VSM_IDLE=never wakes all VSMs', async () => {
  await createVolume(stores, 'db', SMALL);
  await untilAsleep(stores, 'db');
  await disablePlugin(stores);
  await stores.ok('plugin', 'set', 'openebs', 'VSM_IDLE=never');
  await stores.ok('plugin', 'enable', 'openebs');
  await waitFor('the VSM runs', async () => (await targetsOf(stores, 'db')) === 'openebs-target running', {
    ignoreErrors: true,
  });
  expect(await statusOf(stores, 'db')).toMatchObject({ repaired: '', error: '' });
});

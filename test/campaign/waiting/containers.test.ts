/**
 * Containers whose start fails because their data is unavailable: the plugin starts the right ones, and
 * `status` names them.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, untilStatus, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  statusOf,
} from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

let cluster: Cluster;
let stores: LabHost;
/** Runs etcd. */
let uses: LabHost;
const SMALL = { size: '64M' };
const ALWAYS = ['--restart', 'always'];
const LONG = { timeoutMs: LONG_WAIT_MS, everyMs: 1000 };

beforeAll(async () => {
  cluster = await startCluster(['stores', 'uses'], () => ({}), { bootScript: withCli() });
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  for (const host of [uses, stores]) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

async function namesOf(host: LabHost, state: string): Promise<string[]> {
  const names = await host.ok('ps', '-a', '--filter', `status=${state}`, '--format', '{{.Names}}');
  return names.split('\n').filter((name) => name !== '' && !name.startsWith('openebs-'));
}

async function untilState(state: string, names: readonly string[]): Promise<void> {
  const has = async () => {
    const found = await namesOf(uses, state);
    if (names.every((name) => found.includes(name))) return true;
    return expect.fail(`${state}: ${found.join(', ')}`);
  };
  await waitFor(`${names.join(', ')} are ${state}`, has, LONG);
}

/** Waits until `status` on the host says this about the containers, and nothing about others. */
async function untilNamed(host: LabHost, expected: Readonly<Record<string, RegExp>>): Promise<void> {
  await untilStatus(host, `status names ${Object.keys(expected).join(', ')}`, ({ findings }) => {
    const found = findings.filter(({ object }) => object.startsWith('container '));
    const matches = found.filter(({ object, what }) =>
      expected[object.slice('container '.length)]?.test(what),
    );
    return found.length === matches.length && found.length === Object.keys(expected).length;
  });
}

async function restartPlugin(host: LabHost): Promise<void> {
  await disablePlugin(host);
  await host.ok('plugin', 'enable', 'openebs');
}

test('containers that crash during an outage start again with those that need them, unless the user cancels that', async () => {
  for (const name of ['db', 'logs', 'spare']) await createVolume(stores, name, SMALL);
  await startIdle(uses, 'app', 'db', ...ALWAYS, '--ipc', 'shareable', '-v', 'logs:/logs');
  await uses.ok('run', '-d', '--name', 'job', '--restart', 'on-failure:3', '-v', 'spare:/data', 'lab');
  await startIdle(uses, 'canceled', 'db', '--restart', 'unless-stopped');
  const dependants = {
    net: ['--network', 'container:app'],
    pid: ['--pid', 'container:net'],
    ipc: ['--ipc', 'container:app'],
    link: ['--link', 'job:job'],
    from: ['--volumes-from', 'job'],
  };
  for (const [name, how] of Object.entries(dependants))
    await uses.ok('create', '--name', name, ...ALWAYS, ...how, 'lab');
  await disablePlugin(stores);
  const crashing = ['app', 'job', 'canceled'];
  // The volumes are released only if no container has them any more.
  await uses.ok('stop', '-t', '0', 'canceled');
  await uses.shellOk("kill -9 $(docker inspect -f '{{.State.Pid}}' app job)");
  await untilState('exited', crashing);
  const failed = await Promise.all(
    ['canceled', ...Object.keys(dependants)].map((name) => uses.docker('start', name)),
  );
  expect(failed.map(({ code }) => code)).not.toContain(0);
  await restartPlugin(uses);
  const waiting = {
    app: /waits for volume (db|logs), whose host stores.* is unavailable/,
    job: /waits for volume spare/,
    from: /waits for volume spare/,
    net: /waits for container app/,
    ipc: /waits for container app/,
    pid: /waits for container net/,
    link: /waits for container job/,
  };
  await untilNamed(uses, { ...waiting, canceled: /waits for volume db/ });
  await followRemedy([uses], 'container-waiting', { object: 'container canceled' });
  await untilNamed(uses, waiting);
  await stores.ok('plugin', 'enable', 'openebs');
  await untilState('running', Object.keys(waiting));
  await untilNamed(stores, {});
  expect(await namesOf(uses, 'exited')).toEqual(['canceled']);
});

test('a container is not started after a refusal, or after another host has used its volume', async () => {
  for (const name of ['refused', 'taken', 'free']) {
    await createVolume(stores, name, SMALL);
    await startIdle(uses, name, name, ...ALWAYS);
  }
  await uses.ok('stop', '-t', '0', 'refused');
  await startIdle(stores, 'moved', 'refused');
  expect((await uses.docker('start', 'refused')).stderr).toContain('in use on host stores');
  await stores.ok('rm', '-f', 'moved');
  await uses.ok('stop', '-t', '0', 'taken', 'free');
  await waitFor('the volume is free', async () => (await statusOf(stores, 'taken')).attachedTo === '');
  await disablePlugin(uses);
  expect((await uses.docker('start', 'taken', 'free')).code).not.toBe(0);
  await runOn(stores, 'taken', 'true');
  await uses.ok('plugin', 'enable', 'openebs');
  await untilState('running', ['free']);
  const held = /on host uses: .*does not start it: (host stores.*|another host) has used/;
  await untilNamed(stores, { refused: held, taken: held });
  // This host is the last user again, but that is no reason to start the containers.
  for (const name of ['refused', 'taken']) await runOn(uses, name, 'true');
  await restartPlugin(uses);
  await untilNamed(stores, { refused: /another host has used/, taken: /another host has used/ });
  await followRemedy([stores, uses], 'container-held-back', { object: 'container taken' });
  expect(await namesOf(uses, 'running')).toEqual(['free']);
});

test('a new container waits for a host that is off, and starts although that host was the last user', async () => {
  await createVolume(stores, 'db', SMALL);
  await runOn(stores, 'db', 'echo first >/data/file; sync /data/file');
  await waitFor('the volume is free', async () => (await statusOf(uses, 'db')).attachedTo === '');
  await uses.ok('create', '--name', 'app', ...ALWAYS, '-v', 'db:/data', 'lab');
  await stores.powerOff();
  expect((await uses.docker('start', 'app')).code).not.toBe(0);
  await untilNamed(uses, { app: /waits for volume db, whose host stores is unavailable/ });
  await restartPlugin(uses);
  await stores.powerOn();
  await untilState('running', ['app']);
  expect(await inside(uses, 'app', 'cat /data/file')).toBe('first');
});

test('containers that fail at a boot start with those in their network when the host with their data is back', async () => {
  await createVolume(stores, 'db', SMALL);
  await startIdle(uses, 'app', 'db', ...ALWAYS);
  await uses.ok('run', '-d', '--name', 'side', ...ALWAYS, '--network', 'container:app', 'lab');
  await inside(uses, 'app', 'echo kept >/data/file; sync /data/file');
  // The engine does not sync what it knows about its containers.
  await uses.shellOk('sync -f /var/lib');
  await stores.powerOff();
  await uses.reboot();
  await cluster.startEtcd();
  await untilNamed(uses, { app: /waits for volume db/, side: /waits for container app/ });
  await stores.powerOn();
  await untilState('running', ['app', 'side']);
  expect(await inside(uses, 'app', 'cat /data/file')).toBe('kept');
});

test('a container waits for the disk of its pool, but is not started on a new volume of the same name', async () => {
  const [pool, disk] = ['/var/lib/openebs/pools/late', '/var/lib/late.img'];
  await uses.shellOk(`truncate -s 1G ${disk}; mkfs.ext4 -q ${disk}; mkdir ${pool}; mount ${disk} ${pool}`);
  for (const name of ['kept', 'lost']) {
    await createVolume(uses, name, { ...SMALL, pool: 'late' });
    await startIdle(uses, name, name, ...ALWAYS);
  }
  await inside(uses, 'kept', 'echo kept >/data/file; sync /data/file');
  await uses.shellOk(`sync -f ${pool}; sync -f /var/lib`);
  await uses.reboot();
  await cluster.startEtcd();
  await untilNamed(uses, { kept: /waits for volume kept/, lost: /waits for volume lost/ });
  const forget = async () => {
    const { code, stderr } = await openebs(uses, 'volume forget lost');
    if (code !== 0) expect.fail(stderr);
    return true;
  };
  await waitFor('the host has reported the loss', forget, LONG);
  const held = /does not start it: its volume lost was removed/;
  await untilNamed(uses, { kept: /waits for volume kept/, lost: held });
  // The other host has lost its connection to etcd at the reboot. Docker sends no create for a volume that it
  // still lists.
  const isGone = async () => !(await stores.ok('volume', 'ls', '-q')).includes('lost');
  await waitFor('the other host knows of the removal', isGone);
  await uses.shellOk(`mount ${disk} ${pool}`);
  // An engine can refuse to create a volume while one of its containers refers to the former one.
  await createVolume(stores, 'lost', { ...SMALL, node: 'uses', pool: 'late' });
  await untilState('running', ['kept']);
  expect(await inside(uses, 'kept', 'cat /data/file')).toBe('kept');
  await untilNamed(uses, { lost: held });
  expect(await namesOf(uses, 'exited')).toEqual(['lost']);

  // Only an event shows that the user has tried again, because the error stays the same.
  const errorOf = () => uses.ok('inspect', '-f', '{{.State.Error}}', 'lost');
  const first = await errorOf();
  await uses.ok('rm', '-f', 'kept');
  await uses.shellOk(`umount -l ${pool}`);
  expect((await uses.docker('start', 'lost')).code).not.toBe(0);
  expect(await errorOf()).toBe(first);
  await untilNamed(uses, { lost: /waits for volume lost/ });
  await uses.shellOk(`mount ${disk} ${pool}`);
  await untilState('running', ['lost']);
});

test('status on each host names a container with a dead device, also after a restart of the plugin', async () => {
  for (const name of ['seen', 'unseen']) {
    await createVolume(stores, name, SMALL);
    await startIdle(uses, name, name);
  }
  const initiatorOf = async (name: string) => `openebs-initiator-${(await statusOf(uses, name)).id}`;
  const [seen, unseen] = [await initiatorOf('seen'), await initiatorOf('unseen')];
  const dead = /gets I\/O errors/;
  await uses.ok('kill', seen);
  await untilNamed(uses, { seen: dead });
  await startIdle(uses, 'later', 'seen');
  await disablePlugin(uses);
  await uses.ok('kill', unseen);
  await uses.ok('plugin', 'enable', 'openebs');
  await untilAlive(uses, 2);
  await untilNamed(stores, { seen: dead, unseen: dead });
  await expect
    .poll(async () => (await statusOf(uses, 'seen')).error, { timeout: 60_000 })
    .toMatch(/I\/O errors/);
  for (const name of ['seen', 'unseen'])
    await followRemedy([stores, uses], 'container-io-errors', { object: `container ${name}` });
  await untilNamed(stores, {});
  for (const name of ['seen', 'unseen', 'later']) await inside(uses, name, 'echo x >/data/x; sync /data/x');
});

test('a container with a restart policy is restarted when the host of its volume is back from a power failure', async () => {
  await createVolume(stores, 'db', SMALL);
  await startIdle(uses, 'app', 'db', ...ALWAYS);
  await startIdle(uses, 'job', 'db');
  await uses.ok('run', '-d', '--name', 'side', ...ALWAYS, '--network', 'container:app', 'lab');
  await inside(uses, 'app', 'echo synced > /data/file; sync /data/file /data');
  const startsOf = () => uses.ok('inspect', '-f', '{{.State.StartedAt}}', 'app', 'side', 'job');
  const before = (await startsOf()).split('\n');
  await stores.reboot();
  const restarted = async () => (await startsOf()).split('\n').map((time, index) => time !== before[index]);
  await expect.poll(restarted, { timeout: LONG_WAIT_MS, interval: 1000 }).toEqual([true, true, false]);
  const write = 'echo next >> /data/file && sync /data/file && cat /data/file';
  expect(await inside(uses, 'app', write)).toBe('synced\nnext');
  await untilNamed(uses, { job: /gets I\/O errors/ });
  await untilState('running', ['app', 'side', 'job']);
});

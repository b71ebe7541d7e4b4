/** What must not cause a failover, what the old host must not do, and a project that cannot start. */
import { expect, test } from 'vitest';
import { openebs } from '../../support/cli.js';
import { sleep, waitFor } from '../../support/exec.js';
import { FailoverLab } from '../../support/failover-lab.js';
import { SHOP_DIRECTORY } from '../../support/failover-shop.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, disablePlugin, recordsOf, untilUsable } from '../../support/product.js';
import { BEYOND_FAILOVER_MS, expectShop, SETTINGS, testDeadDisk, useLab } from './faults.js';

const lab = new FailoverLab({
  hasDatabase: false,
  settings: { ...SETTINGS, FAILOVER_PAUSE: '100s' },
  // The other files have Docker's data in /var/lib.
  dataRoot: 'disk',
});
const places = useLab(lab);
const { shop } = lab;

const isRunning = async (host: LabHost, name: string) =>
  (await host.docker('inspect', '-f', '{{.State.Running}}', name)).stdout.trim() === 'true';

async function shutDown(host: LabHost): Promise<void> {
  await host.stopEngine();
  await host.shellOk('sync -f /var/lib');
  await lab.powerOff(host);
}

test('the files that a failover has written survive a power failure right after it', async () => {
  const { active, standby, number } = places();
  expect((await standby.shell(`ls ${SHOP_DIRECTORY}`)).code).not.toBe(0);
  await lab.powerOff(active);
  await expectShop(lab, standby, number + 1);
  await lab.powerOff(standby);
  await lab.powerOn(standby);
  await expectShop(lab, standby, number + 1);
  expect(await standby.shellOk(`cat ${SHOP_DIRECTORY}/docker-compose.yml`)).toBe(shop.composeFile());
});

test('trap 10: the standby chooses a subnet that hides none of its routes', async () => {
  const { active, standby, number } = places();
  const subnetOn = (host: LabHost) =>
    host.ok('network', 'inspect', '-f', '{{(index .IPAM.Config 0).Subnet}}', 'shop_default');
  const subnet = await subnetOn(active);
  await standby.shellOk(`ip link add office up type bridge; ip route add ${subnet} dev office metric 50`);
  await lab.powerOff(active);
  await expectShop(lab, standby, number + 1);
  await standby.shellOk('ip link del office');
  expect(await subnetOn(standby)).not.toBe(subnet);
});

test('trap 6: a planned reboot is no failure, and the containers keep their restart policy', async () => {
  const { active, third, number } = places();
  // Compose gives its label also to the images that it builds.
  await active.ok('create', '--name', 'base', 'lab');
  await active.ok('commit', '-c', 'LABEL com.docker.compose.project=shop', 'base', 'built');
  await active.ok(
    'run',
    '-d',
    '--name',
    'stranger',
    '--restart=always',
    '--stop-timeout=0',
    'built',
    'sleep',
    '9999',
  );
  await active.ok('update', '--restart=no', 'writer');
  await shutDown(active);
  const starts = shop.watchStarts();
  expect(await recordsOf(third, '/openebs/failover-pauses/')).toHaveLength(1);
  await sleep(BEYOND_FAILOVER_MS);
  await lab.powerOn(active);
  await expectShop(lab, active, number);
  expect(starts()).toEqual([`cron@${active.name}`, `writer@${active.name}`]);
  expect(await active.ok('inspect', '-f', '{{.HostConfig.RestartPolicy.Name}}', 'cron')).toBe('always');
  expect(await isRunning(active, 'stranger')).toBe(true);
  await active.ok('rm', '-f', 'stranger');
  await active.ok('update', '--restart=always', 'writer');
});

test('trap 6: a stop of the plugin, as for an upgrade, is no failure, and starts no stopped container', async () => {
  const { active, number } = places();
  await active.ok('stop', 'cron');
  const starts = shop.watchStarts();
  await disablePlugin(active);
  await sleep(BEYOND_FAILOVER_MS);
  await active.ok('plugin', 'enable', 'openebs');
  await untilUsable(active);
  await expectShop(lab, active, number);
  const started = starts();
  await active.ok('start', 'cron');
  expect(started).toEqual([]);
});

test('trap 6: a host that stays off after a clean shutdown loses its projects after FAILOVER_PAUSE, and they run', async () => {
  const { active, standby, number } = places();
  await shutDown(active);
  await expectShop(lab, standby, number + 1);
  expect(await isRunning(standby, 'cron')).toBe(true);
});

test('trap 3: a host that loses the majority of etcd stops nothing, and nothing moves when it is back', async () => {
  const { active, standby, third, number } = places();
  const starts = shop.watchStarts();
  for (const host of [standby, third]) await host.shellOk('kill -STOP $(pgrep -x etcd)');
  try {
    await sleep(BEYOND_FAILOVER_MS);
    await shop.untilWorksOn(active);
  } finally {
    for (const host of [standby, third]) await host.shellOk('kill -CONT $(pgrep -x etcd)');
  }
  await sleep(BEYOND_FAILOVER_MS);
  await expectShop(lab, active, number);
  expect(starts()).toEqual([]);
});

test('a container that was stopped stays stopped on the standby', async () => {
  const { active, standby, third, number } = places();
  await active.ok('stop', 'cron');
  await lab.untilRecord(third, 'the record knows it', ({ running }) => !running.includes('cron'));
  await lab.powerOff(active);
  await expectShop(lab, standby, number + 1);
  const state = await standby.ok('inspect', '-f', '{{.State.Status}}', 'cron');
  await standby.ok('start', 'cron');
  expect(state).toBe('created');
});

test('trap 1: the old host starts nothing if it returns without etcd, nor if the project was removed meanwhile', async () => {
  const { active, standby, third, number } = places();
  await lab.powerOff(active);
  await expectShop(lab, standby, number + 1);
  const compose = (words: string) => standby.shellOk(`cd ${SHOP_DIRECTORY}; docker-compose ${words}`);
  await standby.shellOk(`cat > ${SHOP_DIRECTORY}/docker-compose.yml`, { input: shop.composeFile() });
  await compose('down');
  const starts = shop.watchStarts();
  const wall = `INPUT -s ${active.address} -j DROP`;
  for (const host of [standby, third]) await host.shellOk(`iptables -w -I ${wall}`);
  try {
    await lab.powerOn(active);
    const says = async () => (await askAdmin(active, '/v1/health')).includes('has taken over project shop');
    await waitFor('its status says why', says, { ignoreErrors: true, everyMs: 1000 });
    for (const host of [standby, third]) await host.shellOk(`iptables -w -D ${wall}`);
    await lab.untilCleared(active);
    expect(starts()).toEqual([]);
  } finally {
    await compose('up -d');
  }
});

test('trap 7: a project that cannot start is tried five times and reported, and its old host takes it back', async () => {
  const { active, standby, third, number } = places();
  // The lab can need longer to remove the host than the failover waits.
  await active.cut();
  await standby.ok('create', '--name', 'cron', 'lab');
  await lab.powerOff(active);
  try {
    await lab.untilRecord(third, 'the plugin gives up', ({ takeover }) => takeover?.state === 'failed');
    expect((await openebs(third, 'status')).stdout).toMatch(/another container has the name cron. .*5 tries/);
    await lab.powerOn(active);
    await expectShop(lab, active, number + 2);
  } finally {
    await standby.ok('rm', 'cron');
  }
});

test('trap 4: single containers fail over too, each to one host', async () => {
  const { active, standby, third } = places();
  const names = ['a', 'b', 'c', 'd', 'e', 'f'].map((letter) => `single-${letter}`);
  const options = ['-l', 'openebs.failover=true', '--restart=always', '--network=none', 'lab'];
  for (const name of names) await active.ok('run', '-d', '--name', name, ...options);
  for (const name of names)
    await lab.untilRecord(
      third,
      'it has a standby',
      (one) => one.version !== null && one.standby !== null,
      `container.${name}`,
    );
  await lab.powerOff(active);
  for (const name of names) await waitFor(`${name} runs`, () => isRunning(standby, name), { everyMs: 1000 });
  expect(await third.ok('ps', '-aq', '-f', 'name=single')).toBe('');
  await lab.powerOn(active);
  await waitFor(
    'the old ones are gone',
    async () => (await active.ok('ps', '-aq', '-f', 'name=single')) === '',
  );
  await standby.ok('rm', '-f', ...names);
});

test('containers that arrive together share one network, and their volumes keep their labels', async () => {
  const { active, standby, third } = places();
  const names = ['a', 'b', 'c', 'd'].map((letter) => `together-${letter}`);
  for (const network of ['fresh', 'doubled']) await active.ok('network', 'create', network);
  const createDoubled = `curl -fsS --unix-socket /run/docker.sock -H 'Content-Type: application/json' -d '{"Name":"doubled"}' http://engine/networks/create`;
  // Docker 25 and newer refuse the second one.
  await standby.shellOk(`${createDoubled}; ${createDoubled} || true`);
  const storingHost = `node=${lab.hosts[2]!.name}`;
  for (const name of names) {
    const volume = ['-d', 'openebs', '-o', 'size=16M', '-o', storingHost, '--label', 'owner=compose', name];
    await active.ok('volume', 'create', ...volume);
    const options = ['-l', 'openebs.failover=true', '--stop-timeout=0', '-v', `${name}:/data`];
    await active.ok('create', '--name', name, '--network=fresh', ...options, 'lab');
    await active.ok('network', 'connect', 'doubled', name);
    await active.ok('start', name);
  }
  // From now on, that engine knows these two without labels.
  await standby.ok('volume', 'inspect', ...names.slice(0, 2));
  for (const name of names)
    await lab.untilRecord(third, 'it has a standby', (one) => one.version !== null, `container.${name}`);
  await lab.powerOff(active);
  for (const name of names) await waitFor(`${name} runs`, () => isRunning(standby, name), { everyMs: 1000 });
  const networks = (await standby.ok('network', 'ls', '--format', '{{.Name}}')).split('\n');
  expect(networks.filter((name) => ['fresh', 'doubled'].includes(name))).toEqual(['doubled', 'fresh']);
  const labels = await standby.ok('volume', 'inspect', '-f', '{{json .Labels}}', ...names);
  expect(labels.split('\n')).toEqual(names.map(() => '{"owner":"compose"}'));
  await standby.ok('rm', '-f', ...names);
  await lab.powerOn(active);
  await waitFor(
    'the old ones are gone',
    async () => (await active.ok('ps', '-aq', '-f', 'name=together')) === '',
  );
});

testDeadDisk(lab, places);

test("only the disk with Docker's data becomes read-only: the host hands the shop over", async () => {
  const { active, standby, number } = places();
  // The lab has that directory on the disk of this machine, so only the plugin's mount of it can become
  // read-only.
  const pid = String(await active.pluginPid());
  const remount = (mode: string) =>
    active.shellOk(`mount --namespace ${pid} --options-mode ignore -o remount,bind,${mode} none /`);
  await remount('ro');
  try {
    await expectShop(lab, standby, number + 1);
    expect((await openebs(active, 'status')).stdout).toContain(
      "Docker's data directory has become read-only",
    );
  } finally {
    await remount('rw');
  }
  await lab.untilCleared(active);
});

/**
 * Runs a container that mounts a path, until its host has looked for a standby. Returns why it has found
 * none.
 */
async function problemsOfReader(host: LabHost, path: string): Promise<string> {
  const options = ['-l', 'openebs.failover=true', '--network=none', '-v', `${path}:/mounted:ro`];
  await host.ok('run', '-d', '--name', 'reader', ...options, 'lab');
  const { problems } = await lab.untilRecord(
    host,
    'the search has ended',
    (one) => one.version !== null || one.problems.length > 0,
    'container.reader',
  );
  await host.ok('rm', '-f', 'reader');
  const isGone = async () => (await recordsOf(host, '/openebs/failovers/container.reader')).length === 0;
  await waitFor('its record is gone', isGone);
  return problems.join();
}

test('a file of a host does not become the property of a container that has mounted it', async () => {
  const { active, standby } = places();
  await active.shellOk('echo own > /var/lib/bundle.pem');
  expect(await problemsOfReader(active, '/var/lib/bundle.pem')).toBe('');
  await standby.shellOk('echo other > /var/lib/bundle.pem');
  expect(await problemsOfReader(standby, '/var/lib/bundle.pem')).toContain('has a different');
});

test('an empty directory on the standby does not pass for a directory of links', async () => {
  const { active, standby } = places();
  await active.shellOk('mkdir /var/lib/enabled; ln -s ../available/site /var/lib/enabled/site');
  await standby.shellOk('mkdir /var/lib/enabled');
  expect(await problemsOfReader(active, '/var/lib/enabled')).toContain('has a different');
});

test('a project that a user has started by hand on a third host stays there', async () => {
  const { active, standby, third } = places();
  const files = await active.shellOk(`tar -cC ${SHOP_DIRECTORY} . | base64`);
  await third.shellOk(`mkdir ${SHOP_DIRECTORY}; base64 -d | tar -xC ${SHOP_DIRECTORY}`, { input: files });
  const compose = (host: LabHost, words: string) =>
    host.shellOk(`cd ${SHOP_DIRECTORY}; docker-compose ${words}`);
  await shutDown(active);
  const starts = shop.watchStarts();
  await compose(third, 'up -d');
  const record = await lab.untilRecord(third, 'it has a new host', ({ node }) => node !== active.name);
  expect(record.node).toBe(third.name);
  await lab.powerOn(active);
  await lab.untilCleared(active);
  await shop.verify(third);
  expect(starts()).toEqual([`cron@${third.name}`, `writer@${third.name}`]);
  expect(await standby.ok('ps', '-aq', '-f', 'name=cron')).toBe('');
  await compose(third, 'down');
  await compose(active, 'up -d');
});

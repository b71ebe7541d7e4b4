/**
 * The commands for a replicated pool on four hosts. The plugin that runs each is killed in each of its steps.
 */
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { cephClientDirectory } from '../../../src/docker/ceph-client-files.js';
import { buildCephClient } from '../../support/ceph-client.js';
import { arm, disarm, killAtFailPoint, startCrashHost, waitForPluginRestart } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { clusterOf } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { disablePlugin, driverSocket, imageOf, runOn, untilUsable } from '../../support/product.js';
import {
  commandsWith,
  DAEMON_CONTAINERS,
  PoolLab,
  poolOf,
  refusal,
  SyncWriter,
  type,
  typeOk,
  untilHealed,
} from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';

const lab = new PoolLab({ start: startCrashHost, settings: { TRASH_KEEP: '0' } });
let writer: SyncWriter;

beforeAll(() => lab.form());
afterAll(() => lab.close());

const CREATE = 'pool create safe --replicas 3 --size 4G';
const STATE = '/var/lib/openebs/replicated';

/**
 * Runs a command, and kills its plugin at each of these points in turn. A point after a step is before the
 * runner has recorded it, so the step runs again.
 */
async function killedAt(host: LabHost, script: string, points: readonly FailPoint[]): Promise<string> {
  const socket = await driverSocket(host);
  arm(host, { action: 'kill', point: points[0]! });
  const running = typeOk(host, script);
  const ended = running.catch(() => undefined);
  for (const [index, point] of points.entries()) {
    const pid = await host.pluginPid();
    if (!(await killAtFailPoint(host, ended)))
      throw new Error(`the plugin has not reached "${point}":\n${await running}`);
    const next = points[index + 1];
    if (next === undefined) disarm(host);
    else arm(host, { action: 'wait', point: next });
    await waitForPluginRestart(host, pid, socket);
  }
  return running;
}

const after = (kind: string, ...steps: string[]) =>
  steps.map((step): FailPoint => `after pool ${kind}: ${step}`);

async function expectNoCopy(host: LabHost): Promise<void> {
  expect(
    await host.shellOk(
      `find ${STATE} -prune 2>/dev/null || true; docker ps -aq --filter label=openebs.role=ceph-daemon`,
    ),
  ).toBe('');
}

/** A block that is only reserved would cost its first write another flush. */
async function expectWrittenFile(host: LabHost, gib: number): Promise<void> {
  const extents = await host.shellOk(`filefrag -sv ${STATE}/disk.img`);
  expect(extents).toContain(` is ${String(gib * 2 ** 30)} (`);
  expect(extents).not.toContain('unwritten');
}

const step = createSequence();

step('pool create names each blocker of each host, and changes nothing', async () => {
  const [one, two, three] = [lab.host(1), lab.host(2), lab.host(3)];
  expect(await refusal(one, 'pool create safe --replicas 2 --size 4G')).toContain('use --replicas 3');
  expect(await refusal(one, `${CREATE} --host web1,web2`)).toContain('needs three hosts, and has 2');
  expect(await refusal(one, 'pool create default --replicas 3 --size 4G')).toContain('choose another name');
  expect(await refusal(one, 'pool create safe --replicas 3 --device /dev/null')).toMatch(
    /host web3: .* is not a block device/,
  );
  const listener = two.spawn('perl', [
    '-MIO::Socket::INET',
    '-e',
    '$s = IO::Socket::INET->new(LocalPort => 23797, Listen => 9, ReuseAddr => 1); sleep 600',
  ]);
  await waitFor('it listens', async () =>
    (await two.shellOk('cat /proc/net/tcp')).includes(':5CF5 00000000:0000 0A'),
  );
  const rule = 'INPUT -p tcp --dport 23800 -j REJECT';
  await three.shellOk(`iptables -A ${rule}`);
  const said = await refusal(one, 'pool create safe --replicas 3 --size 100G');
  expect(said).toContain('host web1: the disk of /var/lib/openebs has room for');
  expect(said).toContain('host web2: another program uses TCP port 23797');
  expect(said).toContain('host web1: it does not reach web3: open TCP ports 23794 to 23809');
  await Promise.all([listener.stop(), three.shellOk(`iptables -D ${rule}`)]);
  for (const host of lab.hosts) await expectNoCopy(host);
});

step('a creation that fails late leaves nothing', async () => {
  arm(lab.host(1), { action: 'error', point: 'after pool creation: starting the monitors' });
  expect(await refusal(lab.host(1), CREATE)).toContain('nothing is left of the pool');
  for (const host of lab.hosts) await expectNoCopy(host);
  expect(await poolOf(lab.host(1))).toBeNull();
});

step('the creation is killed at each step', async () => {
  const points: FailPoint[] = [
    ...after('creation', 'checking the hosts', 'getting the Ceph image'),
    'after member disk',
    ...after('creation', 'reserving the space'),
    'after daemon format',
    ...after('creation', 'starting the monitors'),
    'after new osd',
    ...after(
      'creation',
      'starting the disks',
      'creating the pool',
      'measuring its speed',
      'adding the pool to the cluster',
    ),
  ];
  const printed = await killedAt(lab.host(1), `docker openebs ${CREATE}`, points);
  expect(printed).toMatch(
    /One writer commits [\d,]+ times a second in it, and [\d,]+ times in a local volume/,
  );
  expect(await typeOk(lab.host(2), 'docker openebs ceph osd ls')).toBe('0\n1\n2\n');
  expect(await typeOk(lab.host(2), `docker openebs ${CREATE}`)).toContain('exists already');
  expect(await refusal(lab.host(2), CREATE.replace('safe', 'second'))).toContain('can have only one');
  for (const host of lab.hosts) await expectWrittenFile(host, 4);
  writer = await SyncWriter.start(lab.host(2));
});

step('no command takes a copy that is needed', async () => {
  const three = lab.host(3);
  expect(await refusal(three, 'cluster leave')).toContain(
    'pool safe needs three other hosts that work, and has 2',
  );
  expect(await refusal(lab.host(1), 'host rm web3')).toContain('its copy of pool safe works');
  expect(await refusal(three, 'pool rm safe')).toContain('pool safe has volumes: db');
  expect(await refusal(three, 'pool rm --old-copy --force safe')).toContain('still counts on this host');
  expect(await refusal(three, 'pool rm --force --yes safe')).toContain('reaches pool safe');
  expect((await type(three, `${repository}/plugin/release/uninstall.sh --purge`)).code).toBe(1);
  expect(await typeOk(three, 'docker openebs pool add safe web3')).toContain('has a copy already');
  expect(await refusal(three, 'pool resize safe 100G')).toContain('has room for only');
  await untilHealed(three);
});

step('pool resize is killed at each step, while the writer goes on', async () => {
  const points: FailPoint[] = [
    ...after('resize', 'checking the hosts', 'writing the files'),
    'after member growth',
    ...after('resize', 'growing the copies'),
  ];
  await killedAt(lab.host(1), commandsWith('pool resize').split('\n')[0]!, points);
  for (const host of lab.hosts) await expectWrittenFile(host, 6);
  expect((await untilHealed(lab.host(1))).sizeBytes).toBeGreaterThan(5 * 2 ** 30);
  expect(await refusal(lab.host(1), 'pool resize safe 4G')).toContain('cannot shrink');
  await writer.goesOn();
});

/** Gives the plugin another Ceph image, as an upgrade does. */
async function upgradePlugin(host: LabHost): Promise<void> {
  const [former, later] = [await buildCephClient(), 'openebs/ceph:later'];
  const file = join(host.dataRoot, 'plugins/*/rootfs/app/ceph-image');
  await disablePlugin(host);
  await host.shellOk(`
    mv ${cephClientDirectory(former)} ${cephClientDirectory(later)}
    sed -i 's,${former},${later},' ${cephClientDirectory(later)}/image.json ${file}
    docker tag ${former} ${later}`);
  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
}

step(
  'an upgrade of the plugin restarts no daemon; pool upgrade does, and is killed at each step',
  async () => {
    const processes = () => Promise.all(lab.hosts.map((host) => host.shellOk('pgrep "^ceph-(mon|mgr|osd)"')));
    const before = await processes();
    await Promise.all(lab.hosts.map(upgradePlugin));
    for (const host of lab.hosts)
      await waitFor(
        'the client is new',
        async () => (await imageOf(host, 'openebs-ceph')) === 'openebs/ceph:later',
        { ignoreErrors: true },
      );
    await untilHealed(lab.host(1));
    expect(await processes()).toEqual(before);
    const points: FailPoint[] = [
      ...after('upgrade', 'checking the hosts'),
      'after daemon stop',
      ...after(
        'upgrade',
        'upgrading the monitors',
        'upgrading the managers',
        'upgrading the disks',
        'finishing',
      ),
    ];
    expect(await killedAt(lab.host(1), commandsWith('pool upgrade'), points)).toMatch(
      /pool safe runs Ceph \d+/,
    );
    for (const host of lab.hosts)
      for (const name of DAEMON_CONTAINERS.split(' '))
        expect(await imageOf(host, name)).toBe('openebs/ceph:later');
    await writer.goesOn();
  },
);

step('pool add is killed at each step', async () => {
  const four = await lab.addHost();
  const steps = [
    'checking the host',
    'getting the Ceph image',
    'giving up lost copies',
    'reserving the space',
  ];
  const points = after('extension', ...steps, 'starting the monitor', 'starting the disk');
  await killedAt(four, commandsWith('pool resize').split('\n')[1]!, points);
  await expectWrittenFile(four, 6);
  expect((await untilHealed(four)).summary).toContain('3 copies on web1, web2, web3, web4');
  expect(await typeOk(four, 'docker openebs host drain web3')).toContain('may be rebooted now');
  await writer.goesOn();
});

step('cluster leave moves the copy to the other hosts, and is killed at each step', async () => {
  const three = lab.host(3);
  const points: FailPoint[] = [
    ...after('reduction', 'checking the other hosts', 'moving its data to the other hosts'),
    'after osd removal',
    'after monitor removal',
    'before member erase',
  ];
  await killedAt(three, 'docker openebs cluster leave', points);
  await expectNoCopy(three);
  expect((await untilHealed(lab.host(1))).summary).toContain('3 copies on web1, web2, web4');
  await writer.goesOn();
  expect(await writer.starts()).toBe(1);
  await three.close();
});

step('cluster down keeps the pool, and a prune takes nothing', async () => {
  const hosts = [1, 2, 4].map((number) => lab.host(number));
  const acknowledged = await writer.acknowledged();
  await writer.remove();
  await typeOk(lab.host(1), 'docker openebs cluster down');
  for (const host of hosts) {
    await waitFor(
      'the plugin is disabled',
      async () => (await host.ok('plugin', 'inspect', '-f', '{{.Enabled}}', 'openebs')) === 'false',
    );
    expect(await host.ok('ps', '-q')).toBe('');
  }
  await lab.host(4).ok('image', 'prune', '--all', '--force', '--filter', 'label=openebs.role=image');
  await Promise.all(hosts.map((host) => host.ok('plugin', 'enable', 'openebs')));
  await untilHealed(lab.host(1));
  expect(Number(await runOn(lab.host(1), 'db', 'tail -n 1 /data/log'))).toBeGreaterThanOrEqual(acknowledged);
});

step('pool rm is killed at each step, and leaves nothing', async () => {
  const one = lab.host(1);
  await typeOk(one, 'docker openebs volume rm --now db');
  await killedAt(
    one,
    'docker openebs pool rm safe',
    after('removal', 'checking the pool', 'removing the pool from the cluster', 'deleting the copies'),
  );
  for (const number of [1, 2, 4]) await expectNoCopy(lab.host(number));
  expect(await typeOk(one, 'docker openebs status')).not.toContain('safe');
});

step('cluster down --purge deletes a pool with its volumes', async () => {
  const one = lab.host(1);
  await typeOk(one, `docker openebs ${CREATE} --unencrypted --default; docker volume create -d openebs db`);
  expect(await typeOk(one, 'docker openebs pool ls')).toMatch(/^safe +\(all\) +replicated .* 1 +instant$/m);
  await typeOk(one, `docker openebs cluster down --purge --confirm ${(await clusterOf(one)).id!}`);
  for (const number of [1, 2, 4]) await expectNoCopy(lab.host(number));
});

/** Follows "The replicated pool" of docs/recovery.md, while a writer runs. */
import { afterAll, beforeAll, expect } from 'vitest';
import { openebsOk, tokenIn } from '../../support/cli.js';
import { exec, waitFor } from '../../support/exec.js';
import { clusterOf, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { disablePlugin, runOn, untilUsable } from '../../support/product.js';
import {
  commandsWith,
  PoolLab,
  refusal,
  SyncWriter,
  typeOk,
  untilHealed,
  untilPool,
  untilProblem,
} from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';

const lab = new PoolLab();
const STATE = '/var/lib/openebs/replicated';
let writer: SyncWriter;
let stateBackup: string;
/** The hosts of the pool, with the addresses that they have now. */
const members = new Map<LabHost, string>();
const devices = new Set<string>();

/** Returns a device that shows this file of the host. */
async function attach(host: LabHost, file: string): Promise<string> {
  const device = await host.shellOk(
    `truncate --size='>4G' /var/lib/${file}; losetup --find --show /var/lib/${file}`,
  );
  devices.add(device);
  return device;
}

beforeAll(async () => {
  await lab.form();
  for (const host of lab.hosts) members.set(host, host.address);
  await typeOk(lab.host(1), commandsWith('pool create'));
  writer = await SyncWriter.start(lab.host(1));
  await openebsOk(lab.host(1), 'cluster state-backup');
  stateBackup = await lab
    .host(1)
    .shellOk(
      'cp "$(ls -t /var/lib/openebs/state-backups/* | head -n 1)" /var/lib/saved; echo /var/lib/saved',
    );
});

afterAll(async () => {
  for (const device of devices) await exec('losetup', ['--detach', device]);
  await lab.close();
});

const step = createSequence();

step(
  'nothing is formatted because a file is missing, and the copy works again when the file is back',
  async () => {
    const two = lab.host(2);
    for (const [file, said] of [
      ['disk.img', /the copy on host web2 does not work: .*disk.img is missing/],
      ['osd/store', /the copy on host web2 does not work: its data is missing/],
    ] as const) {
      await two.shellOk(`mv ${STATE}/${file} /var/lib/aside; docker rm -f openebs-ceph-osd`);
      await untilProblem(lab.host(1), said);
      await two.shellOk(`[ ! -e ${STATE}/${file} ]; mv /var/lib/aside ${STATE}/${file}`);
      await untilHealed(two);
    }
  },
);

step('pool repair replaces a monitor that has lost its data', async () => {
  await lab.host(3).shellOk(`rm -r ${STATE}/mon/store; docker restart -t 0 openebs-ceph-mon`);
  await untilProblem(
    lab.host(1),
    /the monitor of host web3 does not work: its data is missing[^]*pool repair safe/,
  );
  expect(await typeOk(lab.host(1), 'docker openebs pool repair safe')).toContain(
    'give host web3 a new monitor',
  );
  await untilHealed(lab.host(1));
});

step('a disk is lost, and a device takes its place', async () => {
  const two = lab.host(2);
  await two.shellOk(`rm ${STATE}/disk.img; docker rm -f openebs-ceph-osd`);
  await untilProblem(lab.host(1), /has 2 of 3 copies[^]*docker openebs pool add safe web2/);
  const device = await attach(two, 'device');
  await two.shellOk(`mkfs.ext4 -q ${device}`);
  const command = `${blockOf('recovery', '--yes').trim()} --device ${device}`;
  expect(await refusal(lab.host(1), command.replace(/^.*openebs /, ''))).toContain(
    'is not empty: it holds ext4',
  );
  await two.shellOk(`blkdiscard -f ${device}`);
  await typeOk(lab.host(1), command);
  await untilHealed(two);
  await writer.goesOn();
});

step('the device has another name, and its former name another disk', async () => {
  const two = lab.host(2);
  const former = await two.shellOk('losetup --noheadings --output NAME --associated /var/lib/device');
  await disablePlugin(two);
  await two.ok('stop', 'openebs-ceph-osd');
  const renamed = await attach(two, 'device');
  await two.shellOk(
    `losetup --detach ${former}; truncate --size=4G /var/lib/other; losetup ${former} /var/lib/other`,
  );
  await two.ok('start', 'openebs-ceph-osd');
  await two.ok('plugin', 'enable', 'openebs');
  await untilHealed(two);
  expect(
    await two.ok('inspect', '-f', '{{(index .HostConfig.Devices 0).PathOnHost}}', 'openebs-ceph-osd'),
  ).toBe(renamed);
  expect(await two.shellOk('du -k /var/lib/other | cut -f1')).toBe('0');
  await two.shellOk(`truncate --size=5G /var/lib/device; losetup --set-capacity ${renamed}`);
  await typeOk(two, 'docker openebs pool resize safe 5G');
  expect((await untilHealed(two)).sizeBytes).toBeGreaterThan(4.4 * 2 ** 30);
});

step('a host is lost for good, and returns after it was replaced', async () => {
  const [one, three] = [lab.host(1), lab.host(3)];
  await three.powerOff();
  const four = await lab.addHost();
  await untilProblem(one, /has 2 of 3 copies: host web3 does not answer/);
  await waitFor('its heartbeat has ended', async () =>
    /web3 +unavailable/.test(await openebsOk(one, 'host ls')),
  );
  await typeOk(one, `${blockOf('recovery', 'host rm web3').trim()} --size 5G`);
  expect((await untilHealed(one)).summary).toContain('3 copies on web1, web2, web4');
  await three.powerOn();
  await untilProblem(three, /this host has an old copy/);
  await typeOk(three, 'docker openebs pool rm --old-copy safe');
  await three.shellOk(`[ ! -e ${STATE} ]`);
  await typeOk(three, 'docker openebs cluster leave --yes');
  await three.close();
  members.set(four, four.address).delete(three);
  await waitForVoters(four, 3);
  await writer.goesOn();
});

async function advertise(host: LabHost, address: string): Promise<void> {
  await typeOk(host, blockOf('recovery', '--advertise').split('\n')[0]!.replace('10.0.0.12', address));
  members.set(host, address);
  await waitForVoters(host, 3);
}

step('a host has a new address', async () => {
  const [one, two] = [lab.host(1), lab.host(2)];
  await two.shellOk(`ip addr del ${two.address}/24 dev eth0; ip addr add 10.99.0.102/24 dev eth0`);
  await advertise(two, '10.99.0.102');
  await untilProblem(one, /host web2 has the new address 10.99.0.102[^]*pool repair safe/);
  await typeOk(two, blockOf('recovery', '--advertise').split('\n')[1]!);
  await untilHealed(one);
  await writer.goesOn();
});

step('all hosts have new addresses, and the mounted volume goes on', async () => {
  const hosts = [...members.keys()];
  for (const [index, host] of hosts.entries()) {
    await host.shellOk(`ip addr add 10.98.0.${String(index + 1)}/24 dev eth0`);
  }
  for (const [index, host] of hosts.entries()) await advertise(host, `10.98.0.${String(index + 1)}`);
  for (const host of hosts) await host.shellOk('ip addr flush dev eth0 to 10.99.0.0/24');
  await untilProblem(lab.host(1), /pool safe: is down: host web1 has the new address/);
  await typeOk(lab.host(1), 'docker openebs pool repair safe');
  await untilHealed(lab.host(1));
  await writer.goesOn();
  expect(await writer.starts()).toBe(1);
});

step('a state backup from before all that is restored', async () => {
  const one = lab.host(1);
  await typeOk(
    one,
    `docker openebs cluster state-backup restore ${stateBackup} --confirm ${(await clusterOf(one)).id!}`,
  );
  expect((await untilHealed(one)).summary).toContain('3 copies on web1, web2, web4');
  await writer.goesOn();
  await waitFor('volumes can be created', async () => {
    const made = await lab
      .host(4)
      .docker('volume', 'create', '-d', 'openebs', '-o', 'pool=safe', '-o', 'size=100M', 'later');
    expect(made.stderr).toBe('');
    return true;
  });
});

step('the records are gone', async () => {
  const hosts = [...members.keys()];
  const [one] = hosts as [LabHost];
  const acknowledged = await writer.acknowledged();
  await writer.remove();
  for (const host of hosts) {
    await disablePlugin(host);
    await host.shellOk(`
      docker rm -f $(docker ps -aqf label=openebs.role); cd /var/lib/openebs
      rm -rf etcd* cache certificates containers membership.json state-backups node.json`);
    await host.ok('plugin', 'enable', 'openebs');
    await untilUsable(host);
  }
  await untilProblem(one, /this host has a copy of it, but its cluster has no record of it/);
  await waitFor('a lone host may not take the pool', async () => {
    expect(await refusal(one, 'pool repair safe')).toContain('are not in this cluster: let them join');
    return true;
  });
  const token = tokenIn(await openebsOk(one, `cluster init --advertise ${members.get(one)!} --hosts 3`));
  for (const host of hosts.slice(1))
    await typeOk(host, `docker openebs cluster join ${token} --advertise ${members.get(host)!}`);
  await typeOk(one, blockOf('recovery', 'former volume').split('\n')[0]!);
  await untilHealed(one);
  expect(await refusal(one, 'pool rm safe')).toContain('of which the cluster has no record');
  const status = await untilProblem(one, /docker openebs volume import/);
  const images = new Set(Array.from(status.matchAll(/--rbd-image (openebs-\w+)/g), ([, image]) => image));
  const sizes = await typeOk(one, 'docker openebs ceph rbd ls --long openebs');
  const image = [...images].find((name) => !sizes.includes(`${name!}  100 MiB`));
  await typeOk(one, `docker openebs volume import db --rbd-image ${image!}`);
  expect(Number(await runOn(one, 'db', 'tail -n 1 /data/log'))).toBeGreaterThanOrEqual(acknowledged);
  writer = await SyncWriter.start(one);
  await waitForVoters(one, 3);
});

step('two of three hosts are lost for good', async () => {
  const [one, two, third] = [...members.keys()] as [LabHost, LabHost, LabHost];
  await Promise.all([two.powerOff(), third.powerOff()]);
  await untilProblem(one, /pool safe: is down/);
  const [recover, ...others] = blockOf('recovery', 'cluster recover')
    .replace('web3', third.name)
    .trim()
    .split('\n') as [string];
  await typeOk(one, `${recover} --confirm ${(await clusterOf(one)).id!}`);
  expect(await refusal(one, 'pool repair safe')).toContain(`needs hosts web2 and ${third.name}`);
  const printed = await typeOk(one, `${others.join('\n')} --yes`);
  expect(printed).toContain('Until you add a host, each write has only one copy');
  await writer.goesOn();
  await untilProblem(one, /has 1 of 3 copies[^]*one broken disk loses them/);

  const five = await lab.startHost();
  await five.shellOk('ip addr add 10.98.0.5/24 dev eth0');
  await joinCluster(five, tokenIn(await openebsOk(one, 'cluster token create')));
  await typeOk(one, `docker openebs pool add safe ${five.name}`);
  await untilPool(one, 'two copies', ({ copies }) => copies === 2);
  await waitFor('a write needs two copies again', async () =>
    (await typeOk(one, 'docker openebs ceph osd pool get openebs min_size')).includes('min_size: 2'),
  );
  await writer.goesOn();
  expect(await writer.starts()).toBe(1);
});

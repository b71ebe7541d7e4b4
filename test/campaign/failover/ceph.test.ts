/** Failover of a project whose volumes are in Ceph. */
import { expect, test } from 'vitest';
import { RBD_POOL } from '../../support/ceph.js';
import { sleep } from '../../support/exec.js';
import { dropOutgoing, FailoverLab } from '../../support/failover-lab.js';
import type { LabHost } from '../../support/lab.js';
import {
  BEYOND_FAILOVER_MS,
  expectShop,
  SETTINGS,
  testDeadDisk,
  testLostHost,
  testLostHosts,
  useLab,
} from './faults.js';

const lab = new FailoverLab({ ceph: { osds: 3, isDurable: true }, hasDatabase: true, settings: SETTINGS });
const places = useLab(lab);

testLostHost(lab, places);

test('the host is cut off from Ceph only: it hands the shop over, and cleans up without Ceph', async () => {
  const { active, standby, third, number } = places();
  const end = await lab.cutFromData(active);
  await expectShop(lab, standby, number + 1);
  await lab.untilCleared(active);
  await lab.untilRecord(third, 'the third host is the standby', (now) => now.standby === third.name);
  await end();
  await expectShop(lab, standby, number + 1);
});

test('all hosts are cut off from Ceph: the shop waits, and goes on where it is', async () => {
  const { active, number } = places();
  const starts = lab.shop.watchStarts();
  const ends = await Promise.all(lab.hosts.map((host) => lab.cutFromData(host)));
  await sleep(2 * BEYOND_FAILOVER_MS);
  await Promise.all(ends.map((end) => end()));
  await expectShop(lab, active, number);
  expect(starts()).toEqual([]);
});

/**
 * Matches the packets to all OSDs, except the one that has the object by which the plugin checks the pool.
 */
async function toOtherOsds(): Promise<string> {
  const ceph = lab.ceph!;
  const map = await ceph.ceph('osd', 'map', RBD_POOL, 'openebs.cluster', '--format=json');
  const { acting_primary: spared } = JSON.parse(map) as { acting_primary: number };
  const { osds } = JSON.parse(await ceph.ceph('osd', 'dump', '--format=json')) as {
    osds: { osd: number; public_addrs: { addrvec: { addr: string }[] } }[];
  };
  const addresses = osds.filter(({ osd }) => osd !== spared).flatMap((one) => one.public_addrs.addrvec);
  const ports = addresses.map(({ addr }) => addr.split(':')[1]);
  return `-d ${ceph.address} -p tcp -m multiport --dports ${ports.join()}`;
}

/** The writer alone uses so few objects that one OSD may have them all. */
const writeToAllOsds = (host: LabHost) =>
  host.ok('exec', '-d', 'writer', 'dd', 'if=/dev/zero', 'of=/data/large', 'bs=1M', 'count=24', 'conv=fsync');

test.each([
  ['reaches only one OSD', toOtherOsds],
  ['loses large packets', () => Promise.resolve(`-d ${lab.ceph!.address} -m length --length 1400:65535`)],
])('the host %s: it hands the shop over, and does not stay its standby', async (_, match) => {
  const { active, standby, third, number } = places();
  const end = await dropOutgoing(active, await match());
  await writeToAllOsds(active);
  await expectShop(lab, standby, number + 1);
  await lab.untilRecord(third, 'the third host is the standby', (now) => now.standby === third.name);
  await end();
  await lab.untilCleared(active);
  await expectShop(lab, standby, number + 1);
});

test('all hosts reach only one OSD: the shop waits, and goes on where it is', async () => {
  const { active, number } = places();
  const [starts, match] = [lab.shop.watchStarts(), await toOtherOsds()];
  const ends = await Promise.all(lab.hosts.map((host) => dropOutgoing(host, match)));
  await writeToAllOsds(active);
  await sleep(4 * BEYOND_FAILOVER_MS);
  await Promise.all(ends.map((end) => end()));
  await expectShop(lab, active, number);
  expect(starts()).toEqual([]);
});

testDeadDisk(lab, places);

test('an OSD dies, and then the host', async () => {
  const { active, standby, number } = places();
  await lab.ceph!.killOsd(0);
  try {
    await expectShop(lab, active, number);
    await lab.powerOff(active);
    await expectShop(lab, standby, number + 1);
  } finally {
    await lab.ceph!.startOsd(0);
  }
  await expectShop(lab, standby, number + 1);
});

testLostHosts(lab, places);

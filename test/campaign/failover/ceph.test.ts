/** Failover of a project whose volumes are in Ceph. */
import { expect, test } from 'vitest';
import { sleep } from '../../support/exec.js';
import { FailoverLab } from '../../support/failover-lab.js';
import { BEYOND_FAILOVER_MS, expectShop, SETTINGS, testLostHost, testLostHosts, useLab } from './faults.js';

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

/** Failover of a project whose volumes are on a host that survives. */
import { test } from 'vitest';
import { sleep } from '../../support/exec.js';
import { FailoverLab } from '../../support/failover-lab.js';
import { BEYOND_FAILOVER_MS, expectShop, SETTINGS, testLostHost, testLostHosts, useLab } from './faults.js';

const lab = new FailoverLab({ hasDatabase: true, settings: SETTINGS });
const places = useLab(lab);

testLostHost(lab, places);

test('the host is cut off from the data only: the shop waits, and goes on', async () => {
  const { active, number } = places();
  const end = await lab.cutFromData(active);
  await sleep(BEYOND_FAILOVER_MS);
  await end();
  await expectShop(lab, active, number);
});

testLostHosts(lab, places);

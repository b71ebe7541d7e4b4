/** Failover of a project whose volumes are on a host that survives. */
import { test } from 'vitest';
import { sleep } from '../../support/exec.js';
import { FailoverLab } from '../../support/failover-lab.js';
import { BEYOND_FAILOVER_MS, expectShop, SETTINGS, testLostHost, testLostHosts, useLab } from './faults.js';

const lab = new FailoverLab({ hasDatabase: true, settings: SETTINGS });
const places = useLab(lab);

testLostHost(lab, places);

test('the data is out of reach: the shop waits while that holds for the standby too, and is handed over then', async () => {
  const { active, standby, number } = places();
  const [endHere, endThere] = [await lab.cutFromData(active), await lab.cutFromData(standby)];
  await sleep(2 * BEYOND_FAILOVER_MS);
  await lab.untilRecord(standby, 'the shop has not moved', (record) => record.number === number);
  await endThere();
  await expectShop(lab, standby, number + 1);
  await lab.untilCleared(active);
  await endHere();
  await expectShop(lab, standby, number + 1);
});

testLostHosts(lab, places);

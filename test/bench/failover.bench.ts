/**
 * Measures how long a database on Ceph does not answer after its host has lost power, with the default
 * settings.
 */
import { afterAll, beforeAll, test } from 'vitest';
import { parseConfig } from '../../src/config/config.js';
import { FailoverLab } from '../support/failover-lab.js';
import { requireSoakImage } from '../support/failover-shop.js';
import { atMost, hasLongFigures, report, SLOW_ROUNDS, timedMs } from './table.js';

const lab = new FailoverLab({ ceph: {}, hasDatabase: true, settings: {} });

beforeAll(() => lab.start(), 1_200_000);

afterAll(async () => {
  await lab.close();
  report('failover');
});

// The first host also leads etcd, which is the worst case: the new leader renews the lease of the lost host.
test.runIf(hasLongFigures)(
  'measures the time from the power loss to the first answer',
  async () => {
    const { failoverAfterMs, heartbeatMs } = parseConfig({});
    const seconds: number[] = [];
    for (let round = 0; round < SLOW_ROUNDS; round += 1) {
      const { active, standby, third } = await lab.untilReady();
      await requireSoakImage(third);
      const ms = await timedMs(() =>
        Promise.all([lab.powerOff(active), lab.shop.untilAnswers(standby, third)]),
      );
      seconds.push(ms / 1000);
      if (round + 1 < SLOW_ROUNDS) await lab.powerOn(active);
    }
    const worst = Math.max(...seconds);
    const yardstick = `fixed; each ${seconds.map((one) => one.toFixed(1)).join(', ')} s`;
    atMost('power loss -> first answer from the standby, the worst', worst, {
      goal: 60,
      unit: 's',
      yardstick,
    });
    const beyond = worst - (heartbeatMs + failoverAfterMs) / 1000;
    atMost('the same, beyond FAILOVER_AFTER', beyond, { goal: 10, unit: 's', yardstick: 'fixed' });
  },
  1_200_000,
);

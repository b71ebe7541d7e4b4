/**
 * Many failovers in a row, with a fault that a seed chooses, at a moment that it chooses: `FAILOVERS=N
 * FAILOVER_SEED=N`. `PGBENCH=off` leaves only the writer, for a busy machine.
 */
import { test } from 'vitest';
import { sleep } from '../../support/exec.js';
import { dropOutgoing, FailoverLab } from '../../support/failover-lab.js';
import { createRandom } from '../../support/random.js';
import { ETCD_PORTS, expectShop, useLab } from './faults.js';

const COUNT = Number(process.env['FAILOVERS'] ?? 50);
const SEED = Number(process.env['FAILOVER_SEED'] ?? Date.now() % 100_000);
const random = createRandom(SEED);
const faults = ['power', 'network', 'etcd'] as const;
const rounds = Array.from({ length: COUNT }, (_, index) => ({
  round: index + 1,
  fault: random.pick(faults),
  delayMs: random.below(1000),
}));

const hasDatabase = process.env['PGBENCH'] !== 'off';
const lab = new FailoverLab({ ceph: {}, hasDatabase, settings: { FAILOVER_AFTER: '10s' } });
const places = useLab(lab);

test.each(rounds)(
  `seed ${String(SEED)}, failover $round: the host loses its $fault`,
  async ({ round, fault, delayMs }) => {
    const { active, standby, number } = places();
    await sleep(delayMs);
    if (fault === 'power') await lab.powerOff(active);
    else await dropOutgoing(active, fault === 'etcd' ? ETCD_PORTS : '');
    await lab.shop.untilWorksOn(standby);
    await Promise.all([lab.repair(), lab.shop.verifyWrites(standby)]);
    // The database keeps any damage, so it need not be checked each time.
    if (round % 10 === 0 || round === COUNT) await expectShop(lab, standby, number + 1);
  },
);

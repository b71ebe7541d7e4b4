/** When the replicated pool ends the wait for a lost host. */
import { setTimeout as delay } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import * as neighbours from '../../../../src/cluster/neighbours.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Osd } from '../../../../src/services/replication/ceph/state.js';
import { memberNameOf, type PoolRecord, tagOf } from '../../../../src/services/replication/record.js';
import { witnessLosses } from '../../../../src/services/replication/witness.js';
import { isLost, Liveness } from '../../../../src/volumes/records/liveness.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx } from '../../../fakes/volume-host.js';
import { untilTrue } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const DEAD = {
  isOsdUp: false,
  portProblem: 'no answer within 0.7 s',
  ownMs: 60_000,
  failoverAfterMs: 30_000,
};

/** Ends the heartbeat of `two`. Returns whether `one` counts it as lost, and a way to bring it back. */
async function lose({ failoverAfterMs, isOsdUp, ownMs, portProblem }: typeof DEAD) {
  const state = createMemoryState();
  const beat = () => state.transact(ctx, { if: [], then: [{ put: keys.alive('two'), value: '{}' }] });
  await beat();
  const [liveness, life] = [new Liveness(state), new AbortController()];
  const spies = [
    vi.spyOn(liveness, 'steadyMs').mockReturnValue(ownMs),
    vi.spyOn(neighbours, 'findPortProblem').mockResolvedValue(portProblem),
  ];
  onTestFinished(() => {
    life.abort();
    liveness.close();
    for (const spy of spies) spy.mockRestore();
  });
  const member = { name: memberNameOf('two', 'two'), address: '10.0.0.2' };
  const osds = () => Promise.resolve([stub<Osd>({ uuid: tagOf(member), isUp: isOsdUp })]);
  const address = { host: member.address, port: 1 };
  witnessLosses(
    { ...ctx, signal: life.signal },
    {
      config: { heartbeatMs: 15_000 },
      failoverAfterMs,
      liveness,
      link: stub({ hosts: () => [stub({ node: 'two', address })] }),
      records: stub({ nodeName: (id) => id }),
      pool: {
        known: () => stub<PoolRecord>({ members: [member] }),
        admin: () => Promise.resolve(stub({ osds })),
      },
    },
  );
  await untilTrue(() => liveness.unavailableMs('two') === 0);
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('two') }] });
  return { beat, isLost: () => isLost({ failoverAfterMs, liveness }, 'two') };
}

it('counts a host as lost at once if Ceph sees it dead too, until it is back', async () => {
  const two = await lose(DEAD);
  await untilTrue(two.isLost);
  await two.beat();
  await untilTrue(() => !two.isLost());
});

it.for([
  ['its OSD is up', { isOsdUp: true }],
  ['its kernel answers, as after a crash of Docker', { portProblem: 'refused' }],
  ['this host has just been away itself', { ownMs: 20_000 }],
  ['the user has set a longer time', { failoverAfterMs: 300_000 }],
] as const)('waits for FAILOVER_AFTER if %s', async ([, change]) => {
  const two = await lose({ ...DEAD, ...change });
  await delay(50);
  expect(two.isLost()).toBe(false);
});

/** A member counts as down only after enough checks have failed. */
import { describe, expect, it } from 'vitest';
import { Observation, type ObservationDeps } from '../../../../src/cluster/members/observation.js';
import { reportOf } from '../../../../src/cluster/members/formation-view.js';
import type { Ctx } from '../../../../src/context.js';
import { createLog } from '../../../../src/log.js';
import type { Member } from '../../../../src/cluster/state/members.js';
import { viewStatus } from '../../../fakes/member-view.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { stub } from '../../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const PACE_MS = 2000;

function member(id: string, more: Partial<Member> = {}): Member {
  return { id, name: id, peerUrls: [`p${id}`], clientUrls: [`c${id}`], learner: false, ...more };
}

const learner = { learner: true } as const;
/** The entry of a member that has never started. */
const added = { ...learner, name: '', clientUrls: [] } as const;

/** Checks the member once for each entry: how etcd lists it, and whether it answers and follows a leader. */
async function report(
  checks: readonly { as?: Partial<Member>; healthy: boolean; nextInMs?: number }[],
): Promise<unknown[]> {
  let now = 1000;
  let isHealthy = false;
  const members = stub<ObservationDeps['members']>({
    alarms: () => Promise.resolve([]),
    status: (_ctx: Ctx, url: string) => {
      if (url === 'c2' && !isHealthy) return Promise.reject(new Error('connection refused'));
      return Promise.resolve(viewStatus(url.slice(1)));
    },
  });
  const state = createMemoryState();
  const observation = new Observation({ state, members, unavailableMs: () => 0, now: () => now });
  const answers: unknown[] = [];
  for (const { as = {}, healthy, nextInMs = PACE_MS } of checks) {
    isHealthy = healthy;
    const list = { clusterId: '1', members: [member('1'), member('2', as)] };
    const [, second] = (await observation.observe(ctx, list)).members.map(reportOf);
    answers.push(second?.healthy === true ? 'healthy' : (second?.coming ?? second?.unreachableSeconds));
    now += nextInMs;
  }
  await state.close();
  return answers;
}

describe('the report of a member', () => {
  it('shows a new member as not started, instead of down', async () => {
    expect(
      await report([
        { as: added, healthy: false },
        { as: added, healthy: false },
        { as: learner, healthy: true },
        { healthy: true },
      ]),
    ).toEqual(['not started', 'not started', 'healthy', 'healthy']);
  });

  it('shows a member that was never healthy as down only after two failed checks', async () => {
    expect(await report([{ healthy: false }, { healthy: false }, { healthy: false }])).toEqual([
      'unseen',
      'unseen',
      4,
    ]);
  });

  it('immediately shows a member as down if it was healthy before', async () => {
    expect(await report([{ healthy: true }, { healthy: false }, { healthy: false }])).toEqual([
      'healthy',
      0,
      2,
    ]);
  });

  it('counts a slow round in full, but an hour without any check only as one round', async () => {
    expect(
      await report([
        { healthy: true },
        { healthy: false, nextInMs: 9000 },
        { healthy: false, nextInMs: 3_600_000 },
        { healthy: false },
      ]),
    ).toEqual(['healthy', 0, 9, 11]);
  });

  it('forgets a removed member', async () => {
    const gone = { id: '3', peerUrls: ['p3'], clientUrls: ['c2'] };
    expect(await report([{ healthy: true }, { as: gone, healthy: false }, { healthy: false }])).toEqual([
      'healthy',
      'unseen',
      'unseen',
    ]);
  });
});

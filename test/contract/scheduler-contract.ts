/** The contract of every scheduler. */
import { beforeAll, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { anywhere, parseConditions } from '../../src/lib/placement.js';
import { createLog } from '../../src/log.js';
import type { CandidateHost, Scheduler, Workload } from '../../src/cluster/scheduler/scheduler.js';

const GiB = 2 ** 30;
export const newCtx = (signal = new AbortController().signal): Ctx => ({
  log: createLog('silent'),
  signal,
  requestId: 'test',
});

export function host(id: string, freeGiB: number, more: Partial<CandidateHost> = {}): CandidateHost {
  return {
    id,
    hostname: id,
    unavailableMs: 0,
    isDrained: false,
    labels: {},
    facts: {},
    pools: { default: { sizeBytes: 100 * GiB, freeBytes: freeGiB * GiB, promisedBytes: 0 } },
    ports: [],
    volumes: [],
    containers: [],
    ...more,
  };
}

export const workload: Workload = {
  kind: 'volume',
  name: 'db',
  from: 'one',
  ...anywhere,
  strategy: 'spread',
  needs: { disk: { pool: 'default', bytes: GiB } },
};

export function describeScheduler(name: string, start: () => Promise<Scheduler>): void {
  describe(`scheduler ${name}`, () => {
    let scheduler: Scheduler;
    const hosts = [
      host('one', 20),
      host('two', 90),
      host('away', 99, { unavailableMs: 1 }),
      host('drained', 99, { isDrained: true }),
      host('ssd', 50, { labels: { disk: 'ssd' } }),
    ];

    beforeAll(async () => {
      scheduler = await start();
    });

    it('returns each host once with a reason, and the unsuitable hosts last', async () => {
      const verdicts = await scheduler.rank(newCtx(), workload, hosts);
      expect(verdicts.map((verdict) => verdict.host).toSorted()).toEqual(
        hosts.map(({ id }) => id).toSorted(),
      );
      expect(verdicts.every(({ reason }) => reason !== '')).toBe(true);
      expect(verdicts.map(({ isPossible }) => isPossible)).toEqual([true, true, true, false, false]);
      expect(verdicts[0]?.host).toBe('two');
    });

    it('respects the constraints of the user', async () => {
      const constraints = parseConditions('constraint', 'disk==ssd');
      const [first, second] = await scheduler.rank(newCtx(), { ...workload, constraints }, hosts);
      expect(first?.host).toBe('ssd');
      expect(second?.isPossible).toBe(false);
    });

    it('accepts an empty list of hosts', async () => {
      expect(await scheduler.rank(newCtx(), workload, [])).toEqual([]);
    });

    it('passes its health check', async () => {
      await scheduler.check(newCtx());
    });
  });
}

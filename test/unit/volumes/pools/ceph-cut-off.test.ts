/** Whether host `one` is cut off from a Ceph pool that works for host `two`. */
import { beforeEach, expect, it } from 'vitest';
import type { CephClient } from '../../../../src/dataplane/pools/ceph/client/client.js';
import { AppError } from '../../../../src/errors.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import { CephPools, type CephPoolsDeps } from '../../../../src/volumes/pools/ceph-pools.js';
import type { Use } from '../../../../src/volumes/space/volume-use.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const RECORD = {
  schema: 1,
  name: 'ceph',
  fsid: '',
  monitors: ['10.0.0.1'],
  user: 'openebs',
  secret: 'A'.repeat(40),
  rbdPool: 'docker',
  namespace: '',
} as const;

/** How a host finds Ceph. */
const WORKING = {
  hasClient: true,
  reads: true,
  writes: true,
  /** The exit code of a write that gets an answer. */
  writeCode: 0,
  stalledIn: '',
  flags: '',
  checks: {},
  isAway: false,
};
type Situation = Partial<typeof WORKING>;

const late = () => Promise.reject(new AppError('unavailable', 'no answer'));
const exit = (code: number) => Promise.resolve({ code, stdout: Buffer.alloc(0), stderr: '' });

class Host {
  finds = WORKING;
  /** Such as `rbd create`. */
  readonly programs: string[] = [];
  readonly pools: CephPools;
  readonly #handlers = new Map<string, (input: unknown) => unknown>();

  constructor(node: string) {
    const link = stub<Link>({
      // The casts: the map loses the types of each route.
      serveRequest: (_life, { name }, handler) => {
        this.#handlers.set(name, (input) => handler(ctx, { input } as never, () => undefined));
      },
      request: (_ctx, _node, { name }, input) =>
        two.finds.isAway ? late() : (two.#handlers.get(name)?.(input) as never),
    });
    const records = stub<CephPoolsDeps['records']>({
      clusterId: () => 'ours',
      side: () => ({ cluster: 'ours', incarnation: 0 }),
      cephPools: stub<CephPoolsDeps['records']['cephPools']>({ all: () => [RECORD] }),
    });
    const use = { all: () => [stub<Use>({ volume: 'db', pool: this.finds.stalledIn, stalledMs: 60_000 })] };
    this.pools = new CephPools(
      ctx,
      stub<CephPoolsDeps>({ node, link, records, use: stub(use), ceph: this.#client() }),
    );
  }

  #client(): CephClient {
    return stub<CephClient>({
      start: () => (this.finds.hasClient ? Promise.resolve() : late()),
      ask: (_ctx, _pool, { prefix }) => {
        const { checks, flags } = this.finds;
        return Promise.resolve(
          prefix === 'health' ? { checks } : [{ pool_name: 'docker', flags_names: flags }],
        );
      },
      run: (_ctx, _pool, [program = '', verb = '']) => {
        const { hasClient, reads, writeCode, writes } = this.finds;
        this.programs.push(program === 'rbd' ? `rbd ${verb}` : program);
        if (!hasClient || !reads) return late();
        if (program !== 'qemu-io') return exit(0);
        return writes ? exit(writeCode) : late();
      },
    });
  }
}

let one: Host;
let two: Host;

beforeEach(() => {
  [one, two] = [new Host('one'), new Host('two')];
});

function isCutOff(here: Situation, there: Situation): Promise<boolean> {
  one.finds = { ...WORKING, ...here };
  two.finds = { ...WORKING, ...there };
  return one.pools.isCutOff(ctx, 'ceph', 'two');
}

const PARTLY = { stalledIn: 'ceph', writes: false };

it.each<[string, Situation]>([
  ['reaches no OSD', { reads: false }],
  ['reaches only some OSDs, and its volume stalls', PARTLY],
])('is cut off if it %s', async (_, here) => {
  expect(await isCutOff(here, {})).toBe(true);
  expect(two.programs.filter((name) => name !== 'rados')).toEqual(['rbd create', 'qemu-io', 'rbd rm']);
});

it.each<[string, Situation, Situation]>([
  ['no host reaches an OSD', { reads: false }, { reads: false }],
  ['the writes of the standby would wait too', PARTLY, { writes: false }],
  ['the writes of the standby fail', PARTLY, { writeCode: 1 }],
  ['a volume of the standby stalls', PARTLY, { stalledIn: 'ceph' }],
  ['Ceph is slow', PARTLY, { checks: { SLOW_OPS: { summary: { message: '9 slow ops' } } } }],
  ['Ceph is full', { ...PARTLY, flags: 'full' }, { flags: 'full' }],
  ['the standby does not answer', PARTLY, { isAway: true }],
  ['only its volume stalls, which it would on any host', { stalledIn: 'ceph' }, {}],
  ['only its Ceph client is broken', { hasClient: false }, {}],
])('is not cut off if %s', async (_, here, there) => {
  expect(await isCutOff(here, there)).toBe(false);
});

it('only reads one object while no volume of the pool stalls', async () => {
  expect(await isCutOff({ stalledIn: 'other', writes: false }, {})).toBe(false);
  expect(one.programs).toEqual(['rados']);
  expect(two.programs).toEqual([]);
});

it('is no standby after a failed write test, until its writes work again', async () => {
  await isCutOff(PARTLY, {});
  one.finds = { ...WORKING, writes: false };
  expect(await one.pools.isReachable(ctx, 'ceph')).toBe(false);
  one.finds = WORKING;
  expect(await one.pools.isReachable(ctx, 'ceph')).toBe(true);
  one.programs.length = 0;
  await one.pools.isReachable(ctx, 'ceph');
  expect(one.programs).toEqual(['rados']);
});

/**
 * The rows of this service in unit/operations/interruptions.test.ts. However a command has ended, the pool
 * keeps its copies, and the same command finishes the work.
 */
import { expect } from 'vitest';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import {
  addHost,
  type Command,
  createPool,
  PoolCluster,
  repairPool,
} from '../../../fakes/services/replication/pool-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { hostsOf, type Row } from '../../../support/interruptions.js';

interface Case {
  readonly kind: string;
  readonly start: () => Promise<PoolCluster>;
  readonly command: Command;
  /** How many complete copies exist at least, however it ends. */
  readonly leastCopies: number;
  /** The hosts that have a copy in the end. */
  readonly hosts: readonly string[];
  readonly isDone?: (cluster: PoolCluster) => boolean;
}

const withPool = (change: (cluster: PoolCluster) => unknown) => async () => {
  const cluster = await PoolCluster.startWithPool();
  await change(cluster);
  return cluster;
};

const copiesOf = ({ ceph }: PoolCluster) => [...ceph.hosts.values()].flatMap(({ copy }) => copy ?? []);
const FIRST = ['one', 'two', 'three'];

const cases: Case[] = [
  {
    kind: 'pool creation',
    start: () => PoolCluster.start(),
    command: createPool,
    leastCopies: 0,
    hosts: FIRST,
  },
  {
    kind: 'pool extension',
    start: withPool(
      ({ ceph }) =>
        (ceph.host('two').copy!.daemons.osd!.problem = {
          code: 'file_missing',
          message: 'its disk is missing',
        }),
    ),
    command: addHost('two'),
    leastCopies: 2,
    hosts: FIRST,
  },
  {
    kind: 'pool reduction',
    start: withPool((cluster) => cluster.succeeds(addHost('four'))),
    command: (requests) => requests.leave(ctx, 'safe'),
    leastCopies: 3,
    hosts: ['two', 'three', 'four'],
  },
  {
    kind: 'pool resize',
    start: () => PoolCluster.startWithPool(),
    command: (requests) => requests.resize(ctx, 'safe', '8G'),
    leastCopies: 3,
    hosts: FIRST,
    isDone: (cluster) => copiesOf(cluster).every(({ sizeBytes }) => sizeBytes === 8 * GIB),
  },
  {
    kind: 'pool upgrade',
    start: withPool((cluster) => {
      for (const host of cluster.ceph.hosts.values())
        host.version = { number: '21.2.0', release: 'umbrella' };
      for (const one of copiesOf(cluster).flatMap(({ daemons }) => Object.values(daemons)))
        one.isCurrent = false;
    }),
    command: (requests) => requests.upgrade(ctx, 'safe'),
    leastCopies: 3,
    hosts: FIRST,
    isDone: (cluster) =>
      copiesOf(cluster).every(({ daemons }) => Object.values(daemons).every((one) => one.isCurrent)),
  },
  {
    kind: 'pool repair',
    start: withPool(({ ceph, nodes }) => {
      for (const node of ['two', 'three']) {
        Object.assign(ceph.host(node), { isUp: false, copy: null });
        nodes.delete(node);
      }
    }),
    command: repairPool,
    leastCopies: 1,
    hosts: ['one'],
    isDone: ({ ceph }) => ceph.copiesForWrite === 1 && ceph.osds.length === 1,
  },
  {
    kind: 'pool removal',
    start: () => PoolCluster.startWithPool(),
    command: (requests) => requests.remove(ctx, 'safe', false),
    leastCopies: 0,
    hosts: [],
  },
];

export const rows: Row[] = cases.map(({ command, hosts, isDone = () => true, kind, leastCopies, start }) => ({
  kind,
  async prepare() {
    const cluster = await start();
    return {
      hosts: hostsOf(cluster),
      begin: () => cluster.begin(command),
      findDamage: () => Promise.resolve(null),
      async followAdvice() {
        expect(cluster.ceph.holders().length).toBeGreaterThanOrEqual(leastCopies);
        const { state } = (await cluster.operations()).findLast((one) => one.kind === kind)!;
        const holders = async () => (await cluster.view(), cluster.ceph.holders());
        const isReached = (await holders()).join() === hosts.join() && isDone(cluster);
        for (const { host } of hostsOf(cluster)) delete host.duringPoint;
        if (state !== 'succeeded' && !(isReached && kind === 'pool extension'))
          await cluster.succeeds(command);
        expect(await holders()).toEqual(hosts);
        expect(copiesOf(cluster)).toHaveLength(hosts.length);
        expect(isDone(cluster)).toBe(true);
      },
    };
  },
}));

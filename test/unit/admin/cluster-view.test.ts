import { describe, expect, it } from 'vitest';
import { createClusterView, type ClusterViewDeps } from '../../../src/admin/cluster-view.js';
import type { Ctx } from '../../../src/context.js';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records } from '../../../src/cluster/state/records.js';
import type { Entry, State } from '../../../src/cluster/state/state.js';
import { createBudget } from '../../../src/cluster/state/budget.js';
import { EtcdError } from '../../../src/cluster/state/etcd-error.js';
import { stub } from '../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const etcd = { own: true, endpoints: ['https://127.0.0.1:23790'] };

function entry(key: string, value: string): Entry {
  return { key, value, createRevision: 1, modRevision: 1 };
}

function nodeEntry(id: string, hostname: string): Entry {
  const facts = { address: '10.0.0.1', engineVersion: '28.2.2', pluginVersion: '0.1.0' };
  const pools = { default: { sizeBytes: 100, freeBytes: 40 } };
  const record = { schema: 1 as const, id, hostname, ...facts, pools, labels: { rack: '7' } };
  return entry(keys.node(id), records.node.encode(record));
}

function aliveEntry(id: string, isPluginStopped = false): Entry {
  return entry(
    keys.alive(id),
    records.alive.encode({
      schema: 1,
      node: id,
      since: '2026-01-02T03:04:05Z',
      boot: '',
      addresses: [],
      isPluginStopped,
    }),
  );
}

const clusterEntry = entry(
  keys.cluster,
  records.cluster.encode({ schema: 1, id: 'c1', createdAt: '2026-01-01T00:00:00Z' }),
);

const expired = { ...ctx, signal: AbortSignal.abort(new DOMException('too late', 'TimeoutError')) };

/** @param shared the entries in etcd; null if it does not answer */
function view(shared: readonly Entry[] | null, more: Partial<ClusterViewDeps> = {}, timeoutMs = 3000) {
  return createClusterView(
    {
      node: 'n1',
      state: stub({
        range: (_ctx, prefix) =>
          shared === null
            ? Promise.reject(new AppError('unavailable', 'etcd at x cannot be reached'))
            : Promise.resolve({ entries: shared.filter(({ key }) => key.startsWith(prefix)), revision: 1 }),
      }),
      cache: stub({ get: () => null, list: () => [] }),
      liveness: stub({ unavailableMs: () => 0 }),
      etcd,
      formation: null,
      ...more,
    },
    timeoutMs,
  );
}

describe('the cluster', () => {
  it('has the ID of the record in shared state', async () => {
    expect(await view([clusterEntry]).cluster(ctx)).toEqual({
      id: 'c1',
      createdAt: '2026-01-01T00:00:00Z',
      node: 'n1',
      etcd: { ...etcd, usable: true, problem: null, answerMs: expect.any(Number) as unknown },
    });
  });

  it('is read from the cache while etcd does not answer, and includes the reason', async () => {
    const remembering = view(null, { cache: stub({ get: () => clusterEntry, list: () => [] }) });
    expect(await remembering.cluster(ctx)).toMatchObject({
      id: 'c1',
      etcd: { usable: false, problem: 'etcd at x cannot be reached', answerMs: null },
    });
  });

  it('has no ID if its record is missing or damaged', async () => {
    expect(await view([]).cluster(ctx)).toMatchObject({
      id: null,
      createdAt: null,
      etcd: { usable: true },
    });
    expect(await view([entry(keys.cluster, 'x')]).cluster(ctx)).toMatchObject({ id: null });
  });

  it('has no error message about etcd on a host without etcd', async () => {
    const alone = { none: true, own: false, endpoints: [] };
    const slow = () => Promise.reject(new AppError('deadline_exceeded', 'a call was not finished'));
    expect(await view(null, { etcd: alone, state: stub({ range: slow }) }).cluster(ctx)).toMatchObject({
      etcd: { ...alone, usable: false, problem: 'a call was not finished' },
    });
    expect(await view([clusterEntry], { etcd: alone }).cluster(ctx)).toMatchObject({
      id: 'c1',
      etcd: { ...alone, usable: true },
    });
  });

  it.each<[AppError, string]>([
    [new EtcdError('deadline_exceeded', 'etcd at x does not serve'), 'etcd at x does not serve'],
    [
      createBudget(expired, 0).failure(
        'reading it',
        new EtcdError('unavailable', 'etcd at x cannot be reached'),
      ),
      'etcd at x cannot be reached',
    ],
    [
      createBudget(expired, 0).failure('reading it'),
      'etcd at https://127.0.0.1:23790 does not answer (reading it did not finish in time)',
    ],
  ])('is returned within the time limit, even if etcd does not answer: %s', async (error, problem) => {
    const range: State['range'] = ({ signal }) =>
      new Promise((_resolve, reject) => {
        signal.addEventListener('abort', () => {
          reject(error);
        });
      });
    const silent = view([], { state: stub({ range }) }, 20);
    expect(await silent.cluster(ctx)).toMatchObject({ etcd: { usable: false, problem } });
    expect(await silent.nodes(ctx)).toEqual({ nodes: [], problem });
  });
});

describe('the nodes', () => {
  const shared = [nodeEntry('n2', 'b'), nodeEntry('n1', 'a'), aliveEntry('n1')];

  it('have the state "alive" with a heartbeat and "unavailable" without one, and are sorted by name', async () => {
    const { nodes, problem } = await view(shared, { liveness: stub({ unavailableMs: () => 61_900 }) }).nodes(
      ctx,
    );
    expect(problem).toBeNull();
    const facts = {
      address: '10.0.0.1',
      engineVersion: '28.2.2',
      pluginVersion: '0.1.0',
      pools: { default: { sizeBytes: 100, freeBytes: 40 } },
      fullPools: ['default'],
      labels: { rack: '7' },
      drained: false,
      error: '',
    };
    const since = '2026-01-02T03:04:05Z';
    expect(nodes).toEqual([
      { id: 'n1', self: true, hostname: 'a', state: 'alive', since, unavailableSeconds: null, ...facts },
      {
        id: 'n2',
        self: false,
        hostname: 'b',
        state: 'unavailable',
        since: null,
        unavailableSeconds: 61,
        ...facts,
      },
    ]);
  });

  it('come from the cache while etcd does not answer, with an unknown state', async () => {
    const remembering = view(null, { cache: stub({ get: () => null, list: () => [nodeEntry('n1', 'a')] }) });
    expect(await remembering.nodes(ctx)).toMatchObject({
      nodes: [{ id: 'n1', self: true, hostname: 'a', state: 'unknown', unavailableSeconds: null }],
      problem: 'etcd at x cannot be reached',
    });
  });

  it('show which node is drained, also from the cache, and ignore damaged settings', async () => {
    const drained = entry(
      keys.nodeSettings('n1'),
      records.nodeSettings.encode({ schema: 1, labels: {}, drained: true }),
    );
    const all = [nodeEntry('n1', 'a'), nodeEntry('n2', 'b'), drained, entry(keys.nodeSettings('n2'), 'x')];
    const list = (prefix: string) => all.filter(({ key }) => key.startsWith(prefix));
    const expected = [
      { id: 'n1', drained: true },
      { id: 'n2', drained: false },
    ];
    expect((await view(all).nodes(ctx)).nodes).toMatchObject(expected);
    expect((await view(null, { cache: stub({ get: () => null, list }) }).nodes(ctx)).nodes).toMatchObject(
      expected,
    );
  });

  it('name a copy of a node', async () => {
    const copy = records.duplicateNode.encode({ schema: 1, hostname: 'b', address: '10.0.0.7' });
    const { nodes } = await view([nodeEntry('n1', 'a'), entry(keys.duplicateNode('n1'), copy)]).nodes(ctx);
    expect(nodes).toMatchObject([{ id: 'n1', duplicate: 'b (10.0.0.7)' }]);
  });

  it('are listed even if their record is damaged or missing, with an error that says so', async () => {
    const { nodes } = await view([entry(keys.node('n1'), '{"schema":1}'), aliveEntry('n3')]).nodes(ctx);
    expect(nodes).toMatchObject([
      {
        id: 'n1',
        state: 'unavailable',
        hostname: '',
        error: expect.stringContaining('is damaged') as unknown,
      },
      { id: 'n3', state: 'alive', hostname: '', error: 'its plugin has not written its record to etcd yet' },
    ]);
  });
});

it('shows that the plugin of another host is stopped, but never that the one which answers is', async () => {
  const shared = [nodeEntry('n1', 'a'), nodeEntry('n2', 'b'), aliveEntry('n1', true), aliveEntry('n2', true)];
  const { nodes } = await view(shared).nodes(ctx);
  expect(nodes.map(({ isStopped }) => isStopped)).toEqual([undefined, true]);
});

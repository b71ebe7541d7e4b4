/** What `status` says about pools and their trash. */
import { expect, it } from 'vitest';
import type { NodeMessage } from '../../../../src/admin/messages.js';
import { findingsOf } from '../../../../src/admin/status/cluster-findings.js';
import type { Documents } from '../../../../src/admin/status/finding.js';
import { aliveNode } from '../../../support/messages.js';
import { wrong } from '../../../../src/lib/finding.js';

function findings(more: Partial<Documents>): string[] {
  const etcd = { own: true, endpoints: [], usable: true, problem: null, answerMs: 3 };
  return findingsOf({
    health: { version: '0.1.0', node: 'a', cluster: 'c', healthy: true, problems: {} },
    cluster: { id: 'c', createdAt: null, node: 'a', etcd },
    nodes: { nodes: [aliveNode('a', 'web1', { self: true })], problem: null },
    volumes: { volumes: [] },
    ...more,
  }).map(({ level, object, what }) => `${level} ${object}: ${what}`);
}

it('names the pool of another host that is not mounted', () => {
  const nodes = [
    aliveNode('a', 'web1', { self: true }),
    aliveNode('b', 'web2', { unmountedPools: ['fast'] }),
  ];
  expect(findings({ nodes: { nodes, problem: null } })).toEqual([
    'wrong host web2: pool fast is not mounted, or has lost its image',
  ]);
});

it('names the volumes that were purged before their time, for a week', () => {
  const ago = (days: number) => new Date(Date.now() - days * 86_400_000).toISOString();
  const purged = (name: string, purgedAt: string, why = 'the disk was full') => {
    return { volumeId: name, name, pool: 'default', host: 'web2', allocatedBytes: 2 ** 30, purgedAt, why };
  };
  const [last, earlier] = [ago(1), ago(6)];
  const deletions = [
    purged('db', last),
    purged('logs', earlier, 'shop wrote'),
    purged('files', earlier),
    purged('old', ago(8)),
  ];
  expect(findings({ earlyDeletions: { deletions } })).toEqual([
    `note trash: host web2 purged 2 removed volumes early, last at ${last}: db (1 GiB), files (1 GiB). Cause: the disk was full`,
    `note trash: host web2 purged 1 removed volume early, last at ${earlier}: logs (1 GiB). Cause: shop wrote`,
  ]);
});

it('names each problem of the pools of this host at once, and only once', () => {
  const pools = {
    findings: ['pool a is in memory', 'pool b has lost its image'].map((what) =>
      wrong('pool-unusable', 'pools', what, 'fix it'),
    ),
  };
  const health = {
    version: '0.1.0',
    node: 'a',
    cluster: 'c',
    healthy: false,
    problems: { pools: 'pool a is in memory' },
  };
  const expected = ['wrong pools: pool a is in memory', 'wrong pools: pool b has lost its image'];
  expect(findings({ pools })).toEqual(expected);
  expect(findings({ pools, health })).toEqual(expected);
});

it.each<[string, Partial<NodeMessage>, boolean]>([
  ['has stopped answering', {}, false],
  ['has just lost its heartbeat', { state: 'unavailable', unavailableSeconds: 5 }, false],
  ['was lost long ago', { state: 'unavailable', unavailableSeconds: 600 }, true],
  ['has a stopped plugin', { isStopped: true }, true],
])('blames the network of one host of a replicated pool if another %s: %o, %s', (_, third, isBlamed) => {
  const nodes = [
    aliveNode('a', 'web1', { self: true }),
    aliveNode('b', 'web2'),
    aliveNode('c', 'web3', third),
  ];
  const space = { sizeBytes: 0, freeBytes: 0 };
  const hosts = [
    { node: 'a', host: 'web1', state: 'ok', problem: '', ...space },
    { node: 'b', host: 'web2', state: 'unreachable', problem: 'no monitor answers', ...space },
  ];
  const pool = { name: 'safe', source: 'openebs', isDefault: false, isReplicated: true, volumes: 0, hosts };
  const found = findings({ nodes: { nodes, problem: null }, ceph: { pools: [pool] } });
  expect(found.includes('wrong pool safe: is unreachable on web2: no monitor answers')).toBe(isBlamed);
});

/** The pure decisions. test/campaign/networks/ has a real Swarm. */
import { describe, expect, it } from 'vitest';
import type { ManagedNode } from '../../../../src/docker/swarm-control.js';
import { chooseAddressPool } from '../../../../src/services/networks/interfaces.js';
import { planCreation, type ObservedHost } from '../../../../src/services/networks/plan.js';
import { HOST_LABEL, nextRoleStep } from '../../../../src/services/networks/roles.js';
import type { HostReport } from '../../../../src/services/networks/routes.js';

describe('the roles in the Swarm', () => {
  const node = (id: string, vote: ManagedNode['vote'], more: Partial<ManagedNode> = {}): ManagedNode => ({
    id,
    address: id,
    labels: { [HOST_LABEL]: id },
    role: vote === null ? 'worker' : 'manager',
    isReady: vote !== 'unreachable',
    vote,
    ...more,
  });
  /** @param hosts a capital letter runs etcd */
  const stepFor = (hosts: string, ...nodes: ManagedNode[]) => {
    const all = Array.from(hosts, (name) => ({
      id: name.toLowerCase(),
      address: name.toLowerCase(),
      runsEtcd: name < 'a',
    }));
    return Object.values(nextRoleStep(nodes, all) ?? {}).join(' ');
  };
  const [a, b, c] = [node('a', 'leader'), node('b', 'reachable'), node('c', 'reachable')];

  it('follow etcd, and never make two managers for two hosts', () => {
    expect(stepFor('ABcD', a, b, node('c', null), node('d', null))).toBe('role d manager');
    expect(stepFor('Abc', a, b, node('c', null))).toBe('role c manager');
    expect(stepFor('Ab', a, node('b', null))).toBe('');
    expect(stepFor('ABCd', a, b, c, node('d', null))).toBe('');
  });

  it('replace a lost manager before, and a working one after, its successor is promoted', () => {
    expect(stepFor('ABcD', a, b, node('c', 'unreachable'), node('d', null))).toBe('role c worker');
    expect(stepFor('ABcD', a, b, c, node('d', null, { role: 'manager' }))).toBe('');
    expect(stepFor('ABcD', a, b, c, node('d', 'reachable'))).toBe('role c worker');
  });

  it('promote neither a node that leaves nor a worker that is down', () => {
    expect(stepFor('ABCd', a, b, node('c', null, { labels: { [HOST_LABEL]: '' } }), node('d', null))).toBe(
      'role d manager',
    );
    expect(stepFor('ABCd', a, b, node('c', null, { isReady: false }), node('d', null))).toBe(
      'role d manager',
    );
  });

  it('keep a manager that is only down', () => {
    expect(stepFor('ABC', a, b, node('c', 'unreachable'))).toBe('');
  });

  it('remove the nodes of former hosts, and leave those of the user', () => {
    expect(stepFor('A', a, node('b', null))).toBe('remove b');
    expect(
      stepFor('Ab', a, node('b', null), node('old', null, { isReady: false, labels: { [HOST_LABEL]: 'b' } })),
    ).toBe('remove old');
    expect(stepFor('A', a, node('own', null, { labels: {} }))).toBe('');
    expect(stepFor('Ab', a, node('b', null, { labels: {} }))).toBe('label b b');
  });
});

describe('the plan of a network', () => {
  const request = { name: 'proxy', isInternal: false, isEncrypted: false };
  const host = (name: string, more: Partial<HostReport> = {}): ObservedHost => {
    const own = { address: '10.0.0.1', mtu: 1500, subnets: [] };
    const report = {
      sharesEngine: true,
      hasLiveRestore: false,
      interface: own,
      swarm: null,
      networks: [],
      problem: null,
    };
    return { node: name, name, report: { ...report, ...more } };
  };
  const inSwarm = (isManager: boolean, ...managers: string[]) => ({
    swarm: { isJoinedByPlugin: false, isManager, managers },
  });

  it('names each blocker, and leaves out hosts that are down or do not share their engine', () => {
    const bridge = {
      name: 'proxy',
      driver: 'bridge',
      isInternal: true,
      containers: [],
      project: '',
      blockers: [],
      isPinned: false,
      faults: [],
    };
    const hosts = [
      host('a', { hasLiveRestore: true }),
      host('b', { interface: null, networks: [bridge] }),
      host('c', { sharesEngine: false, hasLiveRestore: true }),
      { node: 'd', name: 'd', report: null },
    ];
    const { notes, blockers } = planCreation(null, hosts, request);
    expect(blockers.join('\n')).toMatch(
      /^host a: .*live-restore.*\nhost b: it has no address.*\nhost b: .* add --internal$/,
    );
    expect(notes.join('\n')).toMatch(/^host c .*CLUSTER_API=on\nhost d does not answer/);
  });

  it('keeps a Swarm of which the cluster has lost the record', () => {
    const manager = host('a', { swarm: { isJoinedByPlugin: true, isManager: true, managers: ['m'] } });
    expect(planCreation(null, [manager], request)).toMatchObject({ swarm: 'user', blockers: [] });
  });

  it("uses the user's Swarm only if all hosts are in it", () => {
    const [manager, worker] = [host('a', inSwarm(true, 'm')), host('b', inSwarm(false, 'm'))];
    expect(planCreation(null, [manager, worker], request)).toMatchObject({ swarm: 'user', blockers: [] });
    expect(planCreation(null, [manager, host('c'), host('d', inSwarm(true, 'n'))], request).blockers).toEqual(
      [expect.stringContaining('has a Swarm without c')],
    );
  });
});

it('chooses addresses that no host uses', () => {
  expect(chooseAddressPool(['10.0.0.1/24', '10.210.3.7/24'])).toBe('10.211.0.0/16');
  expect(chooseAddressPool(['10.0.0.1/8'])).toBe('172.31.0.0/16');
});

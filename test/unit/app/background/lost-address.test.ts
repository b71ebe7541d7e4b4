import { expect, it } from 'vitest';
import { findLostAddress } from '../../../../src/app/background/lost-address.js';
import type { OwnCluster } from '../../../../src/cluster/own-cluster.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { stub } from '../../../support/stub.js';

const interfacesWith = (...addresses: string[]) => ({
  eth0: addresses.map((address) => ({
    address,
    netmask: '255.255.255.0',
    family: 'IPv4' as const,
    mac: '02:00:00:00:00:01',
    internal: false,
    cidr: null,
  })),
});

/** The cache of node-a. `members`: node -> ID of its etcd member. */
function cacheOf(members: Readonly<Record<string, string | null>>, current = true) {
  const entries = Object.entries(members).map(([node, member]) => {
    const urls = { peerUrl: 'https://10.0.0.2:23791', clientUrl: 'https://10.0.0.2:23790' };
    const value = {
      schema: 1,
      node,
      hostname: node,
      ...urls,
      member,
      lost: false,
      leaving: false,
      sharesEngine: false,
    } as const;
    return { key: keys.peer(node), value: records.peer.encode(value), createRevision: 1, modRevision: 1 };
  });
  return { current, list: () => entries };
}

function find(
  { target, advertise }: { target: string; advertise: string | null },
  present: readonly string[],
  { cache = cacheOf({}), copyOf = null as string | null } = {},
): string | null {
  const parts = {
    config: { targetAddress: target },
    shared: {
      cluster: stub<OwnCluster>({
        membership: () => ({ schema: 1, advertise, endpoints: [], incarnation: 0 }),
      }),
    },
    cache,
    identity: { node: 'node-a' },
    duplicate: { host: copyOf },
  };
  return findLostAddress(parts, interfacesWith(...present));
}

it.each([
  [{ target: '10.0.0.2', advertise: '10.0.0.2' }, 'cluster init --advertise 10.0.0.22'],
  [{ target: '10.0.0.22', advertise: '10.0.0.2' }, 'cluster init --advertise 10.0.0.22'],
  [{ target: '10.0.0.2', advertise: null }, 'TARGET_ADDRESS=10.0.0.22; docker plugin enable openebs'],
])('for %j names the lost address and the command that sets the new one', (own, command) => {
  const problem = find(own, ['10.0.0.22']) ?? '';
  expect(problem).toContain('no longer has its address 10.0.0.2,');
  expect(problem.endsWith(command)).toBe(true);
});

it.each([
  ['10.0.0.2', ['10.0.0.1', '10.0.0.2']],
  ['127.0.0.1', ['10.0.0.1']],
  ['0.0.0.0', ['10.0.0.1']],
  // The network is not up yet.
  ['10.0.0.2', []],
])('reports nothing for %s on a host with %j', (address, present) => {
  expect(find({ target: address, advertise: address }, present)).toBeNull();
});

it.each([
  ['a single host', cacheOf({ 'node-a': '1' }, false), true],
  ['one of three members', cacheOf({ 'node-a': '1', 'node-b': '2', 'node-c': '3' }), true],
  ['a host without a member', cacheOf({ 'node-a': null, 'node-b': '2' }), true],
  ['the only member', cacheOf({ 'node-a': '1', 'node-b': null }), false],
  ['a host whose neighbours do not answer', cacheOf({ 'node-a': '1', 'node-b': '2' }, false), false],
])('%s gets the command for another address only if the others still find etcd', (_who, cache, canMove) => {
  const problem = find({ target: '10.0.0.2', advertise: '10.0.0.2' }, ['10.0.0.22'], { cache });
  expect(problem).toContain('Give it the former address again');
  expect(problem?.includes('--advertise')).toBe(canMove);
});

it('a copy of a host is not told to take the address of the original', () => {
  const own = { target: '192.0.2.77', advertise: null };
  expect(find(own, ['10.0.0.22'])).toContain('192.0.2.77');
  expect(find(own, ['10.0.0.22'], { copyOf: 'host1' })).toBeNull();
});

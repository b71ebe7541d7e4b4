/** When a host repairs its part of the Swarm. campaign/networks/repairs.test.ts has the real engine. */
import { expect, it } from 'vitest';
import type { SwarmControl, SwarmState } from '../../../../src/docker/swarm-control.js';
import { isSelfAssigned } from '../../../../src/services/networks/connections.js';
import type { NetworkDeps } from '../../../../src/services/networks/deps.js';
import { ensureMember } from '../../../../src/services/networks/membership.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

/** Returns what the regular check asks of a member's engine. */
async function changesFor(own: Partial<SwarmState>): Promise<string[]> {
  const changes: string[] = [];
  const record = (change: string) => () => Promise.resolve(void changes.push(change));
  const swarm = stub<SwarmControl>({
    state: () => Promise.resolve(stub<SwarmState>({ isMember: true, address: '10.0.0.4', ...own })),
    leave: record('leave'),
    join: record('join'),
  });
  const joined = { cluster: 'cluster', key: 'key', nodeId: 'four' };
  const facts = { nodeIds: ['one', 'four'], token: '', managers: [], networks: [], hasObjects: false };
  const deps = stub<NetworkDeps>({
    engine: stub({ swarm, remove: () => Promise.resolve() }),
    file: stub({
      read: () => Promise.resolve({ joined, pinned: [], connected: [], disconnected: [] }),
      change: () => Promise.resolve(),
    }),
    ownInterface: () => Promise.resolve(stub({ address: '10.0.0.4' })),
    records: stub({ nodeRecords: () => [stub({ id: 'one' })] }),
    liveness: stub({ unavailableMs: () => 0 }),
    link: stub({ request: (_ctx, _node, route) => Promise.resolve(route.output.parse(facts)) }),
  });
  await ensureMember(ctx, deps, { key: 'key', founder: null, addressPool: '10.210.0.0/16' }, false);
  return changes;
}

it('joins the Swarm again if its node has failed, although its containers still run', async () => {
  expect(await changesFor({ hasFailed: true, nodeId: '' })).toEqual(['leave', 'join']);
  expect(await changesFor({ hasFailed: false, nodeId: 'four' })).toEqual([]);
});

it('finds an address that the Swarm has not assigned', () => {
  const IPAddress = '10.210.4.2';
  expect(isSelfAssigned({ IPAddress, IPAMConfig: null })).toBe(true);
  expect(isSelfAssigned({ IPAddress, IPAMConfig: { IPv4Address: IPAddress } })).toBe(false);
  expect(isSelfAssigned({ IPAddress: '', IPAMConfig: null })).toBe(false);
});

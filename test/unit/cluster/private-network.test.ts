import { expect, it } from 'vitest';
import type { CommandContext } from '../../../src/cli/command.js';
import { whyNotPrivate } from '../../../src/cluster/private-network.js';
import { createNetwork } from '../../../src/services/networks/cli/networks.js';
import { stub } from '../../support/stub.js';

it.each(['10.255.0.1', '172.31.0.1', '192.168.1.1', '100.101.102.103', 'fd7a:115c:a1e0::1', 'web1', ''])(
  'accepts "%s"',
  (address) => {
    expect(whyNotPrivate([address])).toBeNull();
  },
);

it.each(['203.0.113.7', '172.32.0.1', '100.128.0.1', '2001:db8::1'])('refuses %s', (address) => {
  expect(whyNotPrivate(['10.0.0.1', address])).toMatch(
    new RegExp(`^${address} .*WireGuard or Tailscale.*--trusted-network`),
  );
});

it.each([
  [{}, 'WireGuard or Tailscale'],
  [{ trustedNetwork: true }, 'has asked for the plan'],
  [{ encrypted: true }, 'has asked for the plan'],
])('"network create" with %j, if a host has a public address', async (options, outcome) => {
  const nodes = [{ address: '10.0.0.1' }, { address: '203.0.113.7' }];
  const admin = stub<CommandContext['admin']>({
    get: () => Promise.resolve({ nodes }) as never,
    post: () => Promise.reject(new Error('has asked for the plan')),
  });
  const creating = createNetwork(stub({ names: ['proxy'], options: stub(options) }), stub({ admin }));
  await expect(creating).rejects.toThrow(outcome);
});

import { expect, it } from 'vitest';
import { whyNotPrivate } from '../../../src/cluster/private-network.js';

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

/** The data of volumes and of networks crosses the wire unencrypted, so hosts use private addresses. */
import { isIP } from 'node:net';
import { AppError } from '../errors.js';
import { isInSubnet, isLoopback } from '../lib/addresses.js';

/** Tailscale uses 100.64.0.0/10. */
const PRIVATE_SUBNETS = [
  '10.0.0.0/8',
  '100.64.0.0/10',
  '169.254.0.0/16',
  '172.16.0.0/12',
  '192.168.0.0/16',
  'fc00::/7',
  'fe80::/10',
];

/** False for a host name. */
function isPublic(address: string): boolean {
  if (isIP(address) === 0 || isLoopback(address)) return false;
  return !PRIVATE_SUBNETS.some((subnet) => isInSubnet(address, subnet));
}

/** Returns why the addresses are refused, or null if all are private. */
export function whyNotPrivate(addresses: readonly string[]): string | null {
  const address = addresses.find(isPublic);
  if (address === undefined) return null;
  return (
    `${address} is not a private address, and data crosses the network between hosts unencrypted. Connect the hosts with WireGuard ` +
    'or Tailscale, and give each its address there with --advertise. If only your hosts can read and write this network, add ' +
    '--trusted-network'
  );
}

/** @throws `invalid_argument` if one of the addresses is public */
export function requirePrivate(addresses: readonly string[]): void {
  const problem = whyNotPrivate(addresses);
  if (problem !== null) throw new AppError('invalid_argument', problem);
}

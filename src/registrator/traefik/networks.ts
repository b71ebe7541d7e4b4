/**
 * Recognizes addresses on Docker's networks. All hosts use the same ranges, so for a Traefik on another host
 * such an address means a different container.
 */
import { isIPv4 } from 'node:net';
import { isInSubnet } from '../../lib/addresses.js';

/**
 * True for the first addresses of the networks that Docker creates by default. A container's inspection shows
 * only its own networks.
 * @param host the address of the host, whose network is none of Docker's
 */
export function isInDefaultPool(address: string, host: string): boolean {
  return (
    isIPv4(address) && /^172\.(1[7-9]|2\d|3[01])\.0\./.test(address) && !isInSubnet(address, `${host}/16`)
  );
}

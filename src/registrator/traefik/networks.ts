/**
 * Recognizes addresses on Docker's networks. All hosts use the same ranges, so for a Traefik on another host
 * such an address means a different container.
 */
import { BlockList, isIP, isIPv4, isIPv6 } from 'node:net';
import { attempt } from '../../lib/attempt.js';

/**
 * True if the address belongs to the subnet.
 * @param subnet `172.18.0.5/16`; false if that is invalid, or if `address` is no IP address
 */
export function isInSubnet(address: string, subnet: string): boolean {
  const [start = '', length] = subnet.split('/');
  if (isIP(address) === 0 || isIP(address) !== isIP(start)) return false;
  const family = isIPv6(address) ? 'ipv6' : 'ipv4';
  const isIn = attempt(() => {
    const list = new BlockList();
    list.addSubnet(start, Number(length), family);
    return list.check(address, family);
  });
  return isIn === true;
}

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

import { BlockList, isIP, isIPv6 } from 'node:net';
import type { NetworkInterfaceInfo } from 'node:os';
import { attempt } from './attempt.js';

/** True for an IP address that only this machine can reach. False for a host name. */
export function isLoopback(address: string): boolean {
  return isIP(address) === 4 ? address.startsWith('127.') : address === '::1';
}

/** Joins a host and a port: `10.0.0.1:80`, or `[fd00::1]:80`. */
export function hostPort(host: string, port: number): string {
  return `${isIPv6(host) ? `[${host}]` : host}:${String(port)}`;
}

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

/** The network interfaces by name, as `os.networkInterfaces` returns them. */
export type Interfaces = NodeJS.Dict<NetworkInterfaceInfo[]>;

/** Other hosts cannot reach this host on the networks of its containers. */
const CONTAINER_NETWORKS = /^(docker|br-[0-9a-f]{12}$|veth|cni|flannel|virbr)/;

export interface HostAddress {
  /** Name of the interface. */
  readonly name: string;
  readonly address: string;
  readonly family: string;
}

/** The addresses of this host that other hosts may reach. */
export function reachableAddresses(interfaces: Interfaces): HostAddress[] {
  const found = Object.entries(interfaces)
    .filter(([name]) => !CONTAINER_NETWORKS.test(name))
    .flatMap(([name, addresses]) => (addresses ?? []).map((one) => ({ name, ...one })))
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:'));
  // Other bridges named `br-NAME` usually belong to Docker networks too. So the function returns their
  // addresses only if the host has no others: `br-lan` can be its only connection to other hosts.
  const certain = found.filter(({ name }) => !name.startsWith('br-'));
  return certain.length > 0 ? certain : found;
}

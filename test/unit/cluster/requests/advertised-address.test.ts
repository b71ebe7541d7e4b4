import { describe, expect, it } from 'vitest';
import { checkAdvertised } from '../../../../src/cluster/members/membership.js';
import type { Interfaces } from '../../../../src/lib/addresses.js';

const interfaceWith = (...addresses: string[]): Interfaces[string] =>
  addresses.map((address) => ({
    address,
    netmask: '',
    mac: '',
    cidr: null,
    internal: address === '127.0.0.1' || address === '::1',
    ...(address.includes(':') ? { family: 'IPv6', scopeid: 0 } : { family: 'IPv4' }),
  }));
const lo = interfaceWith('127.0.0.1', '::1');
const own: Interfaces = {
  lo,
  eth0: interfaceWith('10.0.0.1', 'fd00::0a', 'fe80::1'),
  docker0: interfaceWith('172.17.0.1'),
};

describe('the advertised address of a host', () => {
  it.each(['10.0.0.1', 'fd00::a', 'FD00:0:0:0:0:0:0:A'])('can be %s, which the host has', (address) => {
    expect(() => {
      checkAdvertised(address, own);
    }).not.toThrow();
  });

  it.each(['', 'host', '127.0.0.1', '0.0.0.0', '::', '::1', '10.0.0.1/24'])('cannot be %j', (address) => {
    expect(() => {
      checkAdvertised(address, own);
    }).toThrow(/cannot be advertised: give an IP address of this host/);
  });

  it('cannot belong to another host, because etcd could not listen on it', () => {
    expect(() => {
      checkAdvertised('10.0.0.2', own);
    }).toThrow(
      /^"10.0.0.2" is not an address of this host, so etcd cannot listen there: give one of 10.0.0.1, fd00::0a$/,
    );
    expect(() => {
      checkAdvertised('10.0.0.2', { lo });
    }).toThrow('this host has no address that other hosts can reach');
  });

  it('is compared with the addresses of this machine', () => {
    expect(() => {
      checkAdvertised('192.0.2.1');
    }).toThrow('is not an address of this host');
  });
});

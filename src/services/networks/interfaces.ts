/** The networks of the hosts themselves, into which those of the Swarm must fit. */
import { readFile } from 'node:fs/promises';
import { networkInterfaces } from 'node:os';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { isInSubnet, isLoopback } from '../../lib/addresses.js';

export const interfaceShape = z.object({
  address: z.string(),
  mtu: z.int(),
  /** Of all interfaces of the host, such as `10.0.0.1/24`. */
  subnets: z.array(z.string()),
});
/** The interface at which the other hosts reach a host. */
export type Interface = z.infer<typeof interfaceShape>;

const USUAL_MTU = 1500;

/** Returns null if the address is on loopback, or on no interface. */
export async function findInterface(address: string): Promise<Interface | null> {
  const all = Object.entries(networkInterfaces());
  const [name] = all.find(([, addresses]) => addresses?.some((one) => one.address === address)) ?? [];
  if (name === undefined || isLoopback(address)) return null;
  const mtu = Number(await readFile(`/sys/class/net/${name}/mtu`, 'utf8').catch(() => USUAL_MTU));
  const subnets = all.flatMap(([, addresses = []]) =>
    addresses.flatMap(({ cidr, family }) => (family === 'IPv4' ? (cidr ?? []) : [])),
  );
  return { address, mtu, subnets };
}

/** Docker's default begins with 10.0.0.0/24, which many hosts use themselves. */
const POOLS = [
  ...Array.from({ length: 40 }, (_, index) => `10.${String(210 + index)}.0.0/16`),
  '172.31.0.0/16',
  '198.18.0.0/16',
];

/**
 * Returns a range of addresses that no host uses.
 * @throws `conflict`
 */
export function chooseAddressPool(used: readonly string[]): string {
  const pool = POOLS.find((one) => !used.some((other) => contains(one, other) || contains(other, one)));
  if (pool !== undefined) return pool;
  throw new AppError(
    'conflict',
    'the hosts use all usual addresses: create the Swarm yourself, with "docker swarm init --default-addr-pool"',
  );
}

function contains(outer: string, inner: string): boolean {
  return isInSubnet(inner.replace(/\/.*/, ''), outer);
}

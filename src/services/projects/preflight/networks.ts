/** The networks that a project joins, and whether this host has them or can create them. */
import { readFile } from 'node:fs/promises';
import { BlockList, isIPv6 } from 'node:net';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { isInSwarmOf } from '../../../docker/about-engine.js';
import type { DockerClient } from '../../../docker/client.js';
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { endpointsOf } from '../../../docker/container-spec.js';
import { ambiguousNetworkText } from '../../../docker/creation.js';
import type { SavedNetwork } from '../../../docker/saved-container.js';
import type { ContainerSpec, Network, NetworkSpec } from '../../../docker/shapes.js';
import { asObject, asText } from '../../../lib/json.js';
import { isOwnNetwork } from '../../../docker/compose-objects.js';
import { type Blocker, blocker } from './result.js';

export const networkNeedShape = z.object({
  name: z.string(),
  /** True if Compose has created it for this project. */
  isOwn: z.boolean(),
  driver: z.string(),
  /** The interface of the host that a macvlan or ipvlan network uses; otherwise empty. */
  parent: z.string(),
  /** The fixed IP addresses of the containers. */
  addresses: z.array(z.string()),
  subnets: z.array(z.string()),
});
export type NetworkNeed = z.infer<typeof networkNeedShape>;

export function networkNeedOf(
  project: string,
  specs: readonly ContainerSpec[],
  network: SavedNetwork,
): NetworkNeed {
  const { name, spec } = network;
  const addresses = specs.flatMap((one) => {
    const { IPv4Address, IPv6Address } = endpointsOf(one)[name]?.IPAMConfig ?? {};
    return [IPv4Address ?? '', IPv6Address ?? ''].filter((address) => address !== '');
  });
  return {
    name,
    isOwn: isOwnNetwork(project, network),
    driver: spec.Driver ?? '',
    parent: asText(asObject(spec['Options'])['parent']),
    addresses,
    subnets: subnetsOf(spec),
  };
}

/** The names of what will be gone from this host before the project is created. */
interface Leaving {
  readonly containers: readonly string[];
  readonly networks: readonly string[];
}

interface Subject {
  readonly project: string;
  readonly swarmManagers: readonly string[] | null;
  readonly leaving?: Leaving;
}

export async function checkNetwork(
  ctx: Ctx,
  engine: DockerClient,
  { project, swarmManagers, leaving = { containers: [], networks: [] } }: Subject,
  need: NetworkNeed,
): Promise<Blocker[]> {
  const { name, isOwn, driver, addresses } = need;
  const present = leaving.networks.includes(name) ? null : await engine.inspect(ctx, 'networks', name);
  const nameConflict = blocker('name', `has another network with the name ${name}: remove it`);
  if (driver === 'overlay') {
    if (present && present.Driver !== driver) return [nameConflict];
    const info = await engine.info(ctx);
    if (isInSwarmOf(info, swarmManagers ?? info.swarm?.managers)) return [];
    const remedy = 'see "docker openebs network ls", or let it join your own Swarm';
    return [blocker('network', `is not in the Swarm of network ${name}: ${remedy}`)];
  }
  if (present === null) return checkMissingNetwork(ctx, engine, need, leaving);
  // The plugin removes the duplicates that no container uses.
  if ((await engine.networksNamed(ctx, name)).filter(({ isUsed }) => isUsed).length > 1)
    return [blocker('name', ambiguousNetworkText(name))];
  if (isOwn && labelsOf(present)[PROJECT_LABEL] !== project) return [nameConflict];
  return addresses
    .flatMap((address) => problemsOfAddress(present, address, leaving))
    .map((text) => blocker('network', text));
}

async function checkMissingNetwork(
  ctx: Ctx,
  engine: DockerClient,
  need: NetworkNeed,
  leaving: Leaving,
): Promise<Blocker[]> {
  const { name, isOwn, driver, parent, addresses, subnets } = need;
  const blockers: Blocker[] = [];
  if (!isOwn) {
    const code = driver === 'bridge' ? 'bridge_missing' : 'network_missing';
    blockers.push(blocker(code, `lacks the external network ${name}: create it there`));
  } else if (parent !== '' && !(await hasInterface(parent))) {
    const remedy = 'make that network external, and create it on each host';
    blockers.push(blocker('network', `lacks the interface ${parent} of network ${name}: ${remedy}`));
  }
  // Without fixed addresses, the network can have any subnet.
  if (addresses.length === 0) return blockers;
  const overlaps = (other: string) => subnets.some((own) => contains(own, other) || contains(other, own));
  for (const other of await engine.list(ctx, 'networks')) {
    if (leaving.networks.includes(other.Name) || !subnetsOf(other).some(overlaps)) continue;
    const text = `uses the fixed addresses of network ${name} for its network ${other.Name}: change one subnet`;
    blockers.push(blocker('network', text));
  }
  return blockers;
}

/**
 * The engine creates a VLAN such as `eth0.10` itself. Node lists only the interfaces that have an address.
 */
async function hasInterface(name: string): Promise<boolean> {
  const lines = (await readFile('/proc/net/dev', 'utf8')).split('\n');
  const present = lines.map((line) => line.split(':')[0]?.trim());
  return present.includes(name) || present.includes(name.replace(/\.\d+$/, ''));
}

function problemsOfAddress(network: Network, address: string, leaving: Leaving): string[] {
  const name = network.Name;
  if (!subnetsOf(network).some((subnet) => contains(subnet, address)))
    return [`has a network ${name} without the address ${address}: give it the same subnet`];
  return Object.values(network.Containers)
    .filter(({ Name }) => !leaving.containers.includes(Name))
    .filter(({ IPv4Address, IPv6Address }) =>
      [IPv4Address, IPv6Address].some((one) => one.startsWith(`${address}/`)),
    )
    .map(({ Name }) => `has given the address ${address} in network ${name} to ${Name}: change one of them`);
}

/** @param inner an address, or a subnet of which the first address counts */
function contains(subnet: string, inner: string): boolean {
  const [[first = '', bits], [address = '']] = [subnet.split('/'), inner.split('/')];
  const familyOf = (one: string) => (isIPv6(one) ? 'ipv6' : 'ipv4');
  if (bits === undefined) return false;
  const list = new BlockList();
  list.addSubnet(first, Number(bits), familyOf(first));
  return list.check(address, familyOf(address));
}

/** Returns the subnets of a network as the engine shows it, such as `172.18.0.0/16`. */
function subnetsOf({ IPAM }: NetworkSpec): string[] {
  return (IPAM?.Config ?? []).map(({ Subnet }) => Subnet ?? '');
}

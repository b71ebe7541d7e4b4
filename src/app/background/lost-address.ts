/**
 * Detects that this host no longer has the address at which other hosts reach its volumes and its etcd
 * member.
 */
import { networkInterfaces } from 'node:os';
import { knownPeers } from '../../cluster/members/peers.js';
import type { Config } from '../../config/config.js';
import { few } from '../../lib/text.js';
import { isLoopback, reachableAddresses } from '../../lib/addresses.js';
import type { SharedState } from '../startup/shared-state.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';

const ANY = ['0.0.0.0', '::'];

export interface LostAddressParts {
  readonly config: Pick<Config, 'targetAddress'>;
  readonly shared: Pick<SharedState, 'cluster'>;
  readonly cache: Pick<RecordCache, 'current' | 'list'>;
  readonly identity: { readonly node: string };
  readonly duplicate: { readonly host: string | null };
}

/**
 * Describes the loss of an address, with the remedy. Null if the host has its addresses, or if it has none at
 * all, for example while it boots.
 */
export function findLostAddress(
  { config: { targetAddress: target }, duplicate, identity, cache, shared }: LostAddressParts,
  interfaces = networkInterfaces(),
): string | null {
  // The address of a clone belongs to the original.
  if (duplicate.host !== null) return null;
  const advertise = shared.cluster?.membership().advertise;
  const present = Object.values(interfaces).flatMap((found) => (found ?? []).map(({ address }) => address));
  const lost = [advertise, target]
    .filter((address) => typeof address === 'string')
    .find((address) => !isLoopback(address) && !ANY.includes(address) && !present.includes(address));
  const reachable = reachableAddresses(interfaces).map(({ address }) => address);
  const [next] = reachable;
  if (lost === undefined || next === undefined) return null;
  const problem = `this host no longer has its address ${lost}, at which other hosts reach it. It now has ${few(reachable)}. Give it the former address again`;
  const isAdvertised = lost === advertise;
  if (isAdvertised && !isEtcdFoundWithout(identity.node, cache))
    return `${problem}: it cannot get another one while no other host has an etcd member that answers`;
  const remedy = isAdvertised
    ? `docker openebs cluster init --advertise ${next}`
    : `docker plugin disable -f openebs; docker plugin set openebs TARGET_ADDRESS=${next}; docker plugin enable openebs`;
  return `${problem}. Or stop the containers that use its volumes, then run on this host: ${remedy}`;
}

/** Whether the other hosts of the cluster, if there are any, find etcd without this host. */
function isEtcdFoundWithout(node: string, cache: LostAddressParts['cache']): boolean {
  const others = knownPeers(cache).filter((peer) => peer.node !== node);
  if (others.length === 0) return true;
  return cache.current && others.some(({ lost, member }) => member !== null && !lost);
}

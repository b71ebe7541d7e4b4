/** Reads the records that the hosts of a cluster with the plugin's own etcd write about themselves. */
import type { Address } from '../link/link.js';
import { keys } from '../state/keys.js';
import type { RecordCache } from '../state/record-cache.js';
import { type PeerRecord, records } from '../state/records.js';
import { linkPortOf } from './membership.js';

/** Lists all hosts of the cluster. It reads the cache, so it works without etcd. */
export function knownPeers(cache: Pick<RecordCache, 'list'>): PeerRecord[] {
  return records.peer.decodeAll(cache.list(keys.peers));
}

/** Returns where the link of a host listens. */
export function linkAddressOf({ clientUrl }: PeerRecord): Address {
  const { hostname, port } = new URL(clientUrl);
  return { host: hostname.replace(/^\[|\]$/g, ''), port: linkPortOf(Number(port)) };
}

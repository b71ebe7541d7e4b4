/**
 * Decides how the link of this host recognizes other hosts, and whether it listens. That depends on where the
 * records are.
 */
import { linkPortOf } from '../../cluster/members/membership.js';
import { knownPeers } from '../../cluster/members/peers.js';
import type { OwnCluster } from '../../cluster/own-cluster.js';
import { AuthorityTrust } from '../../cluster/trust/authority-trust.js';
import { createHostKey, KeyTrust } from '../../cluster/trust/key-trust.js';
import type { Config } from '../../config/config.js';
import type { Ctx } from '../../context.js';
import { isLoopback } from '../../lib/addresses.js';
import { HostLink } from '../../cluster/link/host-link.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import type { LinkRecord } from '../../cluster/state/node-records.js';

export interface LinkParts {
  readonly node: string;
  readonly config: Pick<Config, 'etcd' | 'targetAddress'>;
  readonly cache: RecordCache;
  /** The cluster of the plugin's own etcd; null with the user's etcd, or without any. */
  readonly cluster: OwnCluster | null;
}

/** The link of this host, which does not listen yet. */
export interface OpenedLink {
  readonly link: HostLink;
  /** What this host has to publish in the record of its node; null unless it uses the user's etcd. */
  readonly linkRecord: LinkRecord | null;
}

/** Creates the link. It gets an address only if the user has given this host one for other hosts. */
export async function openLink(ctx: Ctx, { node, config, cache, cluster }: LinkParts): Promise<OpenedLink> {
  const port = linkPortOf(config.etcd.port);
  if (cluster !== null) {
    const { advertise } = cluster.membership();
    const trust = new AuthorityTrust({
      node,
      certificates: () => cluster.certificates(),
      peers: () => knownPeers(cache),
    });
    const address = advertise === null ? null : { host: advertise, port };
    return { link: new HostLink(ctx, { node, trust, address }), linkRecord: null };
  }
  if (config.etcd.endpoints.length === 0)
    return { link: new HostLink(ctx, { node, trust: null, address: null }), linkRecord: null };
  const host = config.targetAddress;
  const address = isLoopback(host) ? null : { host, port };
  const own = await createHostKey();
  return {
    link: new HostLink(ctx, { node, trust: new KeyTrust({ node, own, cache }), address }),
    linkRecord: { certificate: own.certificate, address },
  };
}

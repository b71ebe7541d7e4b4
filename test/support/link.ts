/** Real links on loopback, for tests without an engine. */
import type { Certificates } from '../../src/cluster/certificates/certificates.js';
import { AuthorityTrust } from '../../src/cluster/trust/authority-trust.js';
import type { Ctx } from '../../src/context.js';
import { HostLink, type HostLinkOptions } from '../../src/cluster/link/host-link.js';
import type { PeerRecord } from '../../src/cluster/state/records.js';

export interface AuthorityLinkOptions extends Pick<HostLinkOptions, 'checkMs'> {
  readonly node: string;
  /** Without it, the host does not listen. */
  readonly port?: number;
  readonly certificates: () => Certificates;
  readonly peers?: () => readonly PeerRecord[];
}

/** Starts the link of a host in a cluster with the plugin's own etcd. It ends with the signal. */
export async function startAuthorityLink(ctx: Ctx, options: AuthorityLinkOptions): Promise<HostLink> {
  const { node, port, certificates, peers = () => [], ...timing } = options;
  const trust = new AuthorityTrust({ node, certificates, peers });
  const link = new HostLink(ctx, {
    node,
    trust,
    ...timing,
    address: port === undefined ? null : { host: '127.0.0.1', port },
  });
  await link.listen();
  return link;
}

/** The record of a host whose link listens on this port. */
export function peerAt(node: string, hostname: string, port: number): PeerRecord {
  return {
    schema: 1,
    node,
    hostname,
    member: null,
    lost: false,
    leaving: false,
    sharesEngine: false,
    clientUrl: `https://127.0.0.1:${String(port - 2)}`,
    peerUrl: `https://127.0.0.1:${String(port - 1)}`,
  };
}

/**
 * Trust in a cluster with the plugin's own etcd: a host is whoever has a certificate for hosts from the
 * cluster's authority.
 */
import type { ConnectionOptions, SecureContextOptions, TLSSocket } from 'node:tls';
import type { LinkHost } from '../link/link.js';
import { HOST_PASS, withPass } from '../link/pass.js';
import type { Trust } from '../link/trust.js';
import type { PeerRecord } from '../state/records.js';
import { type Certificates, isHost } from '../certificates/certificates.js';
import { linkAddressOf } from '../members/peers.js';

export interface AuthorityTrustDeps {
  /** This host. */
  readonly node: string;
  /** Returns the current certificates, which change while the plugin runs. */
  readonly certificates: () => Certificates;
  /** Returns the records of all hosts. */
  readonly peers: () => readonly PeerRecord[];
}

/** Implements `Trust` with the certificate authority of the cluster. */
export class AuthorityTrust implements Trust {
  readonly #deps: AuthorityTrustDeps;
  readonly #serverTls = new WeakMap<Certificates, SecureContextOptions>();
  /**
   * The certificates with which each caller was last verified. Verifying the signature at each call would
   * cost too much.
   */
  readonly #verified = new WeakMap<TLSSocket, Certificates>();

  constructor(deps: AuthorityTrustDeps) {
    this.#deps = deps;
  }

  hosts(): readonly LinkHost[] {
    const others = this.#deps.peers().filter(({ node }) => node !== this.#deps.node);
    return others.map((peer) => ({ node: peer.node, hostname: peer.hostname, address: linkAddressOf(peer) }));
  }

  serverTls(): SecureContextOptions {
    const certificates = this.#deps.certificates();
    const { ca, server, authority } = certificates;
    // A joining host finds the authority of its token in the chain.
    const tls = this.#serverTls.get(certificates) ?? {
      ca,
      cert: Buffer.concat([server.certificate, authority]),
      key: server.key,
    };
    this.#serverTls.set(certificates, tls);
    return tls;
  }

  clientTls(): ConnectionOptions {
    const { ca, caKey, host } = this.#deps.certificates();
    // The server certificates of all hosts are valid for this name.
    return {
      ca,
      cert: host.certificate,
      key: host.key,
      servername: 'localhost',
      ...withPass(HOST_PASS, caKey.toString()),
    };
  }

  /**
   * Accepts the claimed node ID without proof: each host has the key of the authority, so it could issue a
   * certificate for any node ID anyway.
   */
  identify(socket: TLSSocket, claimed: string): string | null {
    const certificates = this.#deps.certificates();
    if (this.#verified.get(socket) !== certificates && !isHost(socket, certificates)) return null;
    this.#verified.set(socket, certificates);
    return claimed;
  }

  passKey(holder: string): string | undefined {
    return holder === HOST_PASS ? this.#deps.certificates().caKey.toString() : undefined;
  }
}

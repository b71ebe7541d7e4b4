/**
 * Trust among hosts that share the user's etcd, where there is no certificate authority of ours. Each process
 * of the plugin creates a key, keeps it in memory, and publishes the certificate in the record of its node. A
 * host is whoever has the key for a certificate in such a record. So write access to that etcd is enough to
 * become a host, but read access is not (docs/security.md).
 */
import { createPrivateKey, diffieHellman, hash, type KeyObject, X509Certificate } from 'node:crypto';
import type { ConnectionOptions, SecureContextOptions, TLSSocket } from 'node:tls';
import { attempt } from '../../lib/attempt.js';
import type { LinkHost } from '../link/link.js';
import { HOST_PASS, withPass } from '../link/pass.js';
import type { Trust } from '../link/trust.js';
import { keys } from '../state/keys.js';
import type { RecordCache } from '../state/record-cache.js';
import { type NodeRecord, records } from '../state/records.js';
import { issueSelfSigned, newKeyPem } from '../certificates/issuer.js';

/** The key of this process, and its certificate. Both are PEM. */
export interface HostKey {
  readonly key: string;
  readonly certificate: string;
}

export interface KeyTrustDeps {
  /** This host. */
  readonly node: string;
  readonly own: HostKey;
  readonly cache: RecordCache;
}

/** The values that are derived from the certificate of another host. */
interface Credentials {
  readonly certificate: string;
  readonly fingerprint: string;
  /**
   * The secret of this host and the other one. Only they can compute it, each from its own key and the
   * other's certificate (ECDH).
   */
  readonly secret: string;
}

interface KnownHost {
  readonly host: LinkHost;
  readonly credentials: Credentials;
}

/** Creates a new key with its certificate. */
export async function createHostKey(): Promise<HostKey> {
  const key = newKeyPem();
  return { key, certificate: await issueSelfSigned(key, new Date()) };
}

/** Implements `Trust` with the certificates in the records of the nodes. */
export class KeyTrust implements Trust {
  readonly #deps: KeyTrustDeps;
  readonly #key: KeyObject;
  readonly #fingerprint: string;
  readonly #serverTls: SecureContextOptions;
  /**
   * The hosts by node ID. They are decoded when the link needs them, not each time that a host reports its
   * free space.
   */
  #known: ReadonlyMap<string, KnownHost> = new Map();
  #isStale = true;

  constructor(deps: KeyTrustDeps) {
    const { key, certificate } = deps.own;
    this.#deps = deps;
    this.#key = createPrivateKey(key);
    this.#fingerprint = hash('sha256', new X509Certificate(certificate).raw);
    this.#serverTls = { key, cert: certificate, ca: certificate };
    deps.cache.onChange((changed) => {
      this.#isStale ||= changed.some((one) => one.startsWith(keys.nodes));
    });
  }

  hosts(): readonly LinkHost[] {
    return this.#all().map(({ host }) => host);
  }

  serverTls(): SecureContextOptions {
    return this.#serverTls;
  }

  clientTls(node: string): ConnectionOptions {
    const other = this.#all().find(({ host }) => host.node === node)?.credentials;
    // With an empty list of authorities, no server is accepted.
    if (other === undefined) return { ca: [] };
    const holder = holderOf(this.#fingerprint);
    return {
      key: this.#deps.own.key,
      cert: this.#deps.own.certificate,
      ca: other.certificate,
      servername: 'localhost',
      checkServerIdentity: (_name, { raw }) =>
        hash('sha256', raw) === other.fingerprint
          ? undefined
          : new Error('its certificate is not the one in its record'),
      ...withPass(holder, passKeyOf(holder, other)),
    };
  }

  /** TLS has checked that the caller has the key for the certificate that it presents. */
  identify(socket: TLSSocket): string | null {
    const presented = socket.getPeerX509Certificate();
    if (presented === undefined) return null;
    const fingerprint = hash('sha256', presented.raw);
    return this.#all().find(({ credentials }) => credentials.fingerprint === fingerprint)?.host.node ?? null;
  }

  passKey(holder: string): string | undefined {
    const caller = this.#all().find(({ credentials }) => holderOf(credentials.fingerprint) === holder);
    return caller && passKeyOf(holder, caller.credentials);
  }

  #all(): KnownHost[] {
    if (this.#isStale) {
      const nodes = this.#deps.cache
        .list(keys.nodes)
        .flatMap((entry) => records.node.decodeOrNull(entry) ?? []);
      const others = nodes
        .filter(({ id }) => id !== this.#deps.node)
        .flatMap((record) => this.#read(record) ?? []);
      this.#known = new Map(others.map((known) => [known.host.node, known]));
      this.#isStale = false;
    }
    return [...this.#known.values()];
  }

  /** Returns undefined for a record without a usable certificate. */
  #read({ id, hostname, link }: NodeRecord): KnownHost | undefined {
    if (!link) return undefined;
    const before = this.#known.get(id)?.credentials;
    const credentials =
      before?.certificate === link.certificate
        ? before
        : attempt(() => this.#credentialsOf(link.certificate));
    return credentials && { host: { node: id, hostname, address: link.address }, credentials };
  }

  #credentialsOf(certificate: string): Credentials {
    const { raw, publicKey } = new X509Certificate(certificate);
    const secret = diffieHellman({ privateKey: this.#key, publicKey }).toString('hex');
    return { certificate, fingerprint: hash('sha256', raw), secret };
  }
}

function holderOf(fingerprint: string): string {
  return `${HOST_PASS}-${fingerprint.slice(0, 12)}`;
}

/** The key depends on the holder, so that nobody can send a pass back to the host that has made it. */
function passKeyOf(holder: string, { secret }: Credentials): string {
  return `${holder} ${secret}`;
}

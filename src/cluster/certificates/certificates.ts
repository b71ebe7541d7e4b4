/**
 * The certificates of this host, signed by the authority of the cluster (authority.ts). A lost one is
 * harmless: the plugin issues a new one, with a new key, if the old one is missing, damaged, from another
 * authority, without a needed address, or past two thirds of its life. So after a crash between two files the
 * next start issues what does not match.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { chmod, mkdir } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import type { TLSSocket } from 'node:tls';
import { AppError } from '../../errors.js';
import { writeFileAtomic } from '../../lib/files.js';
import { type Authority, ensureAuthority, readIn } from './authority.js';
import { issueLeaf, leafLifeMs, newKeyPem, type Usage } from './issuer.js';

/** A certificate with its key. Both are PEM. */
export interface KeyPair {
  readonly certificate: Buffer;
  readonly key: Buffer;
}

export interface Certificates {
  /** Certificates of all trusted authorities, PEM. During a rotation there are two. */
  readonly ca: Buffer;
  /** The certificate of the authority that signs. */
  readonly authority: Buffer;
  /**
   * Key of that authority. A host that joins gets it too, so that each host can renew its own certificates.
   */
  readonly caKey: Buffer;
  /** etcd and the link present it to their clients. It is valid for all addresses of this host. */
  readonly server: KeyPair;
  /** The members of etcd present it to each other. */
  readonly peer: KeyPair;
  /** The plugin presents it to etcd. */
  readonly client: KeyPair;
  /** Identifies this host to the plugins of the other hosts. */
  readonly host: KeyPair;
  /** The names of the certificates that were just issued. */
  readonly renewed: readonly string[];
}

const leafNames = ['server', 'peer', 'client', 'host'] as const;
type LeafName = (typeof leafNames)[number];

/**
 * The server certificate is a client certificate too, because etcd's HTTP gateway uses it to call etcd's own
 * gRPC port.
 */
const usages: Record<LeafName, readonly Usage[]> = {
  server: ['server', 'client'],
  peer: ['server', 'client'],
  client: ['client'],
  host: ['client'],
};
const subjectOf = (name: LeafName) => `openebs ${name}`;
const alwaysReachableAt = ['localhost', '127.0.0.1', '::1'];

/** Reads the certificates of this host, and issues those that are missing or no longer usable. */
export async function ensureCertificates(
  directory: string,
  options: { addresses: readonly string[]; now?: Date },
): Promise<Certificates> {
  const now = options.now ?? new Date();
  const addresses = [...new Set([...alwaysReachableAt, ...options.addresses])];
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await chmod(directory, 0o700);
    const issued = await Promise.all(leafNames.map((name) => readIn(directory, `${name}.crt`)));
    const hasIssued = issued.some((leaf) => leaf !== null);
    const authority = await ensureAuthority(directory, { hasIssued, now });
    const renewed: string[] = [];
    const ensure = (name: LeafName) => ensureLeaf(directory, name, { authority, addresses, now, renewed });
    return {
      ca: authority.trusted,
      authority: authority.pem,
      caKey: authority.keyPem,
      server: await ensure('server'),
      peer: await ensure('peer'),
      client: await ensure('client'),
      host: await ensure('host'),
      renewed,
    };
  } catch (reason) {
    if (reason instanceof AppError) throw reason;
    const isFull = ['ENOSPC', 'EDQUOT'].includes((reason as NodeJS.ErrnoException).code ?? '');
    const what = `cannot read or write the certificates in ${directory}`;
    throw AppError.from(reason, isFull ? 'no_space' : 'unavailable', what);
  }
}

const CERTIFICATES = /-----BEGIN CERTIFICATE-----[^]+?-----END CERTIFICATE-----/g;

/**
 * Checks that the other side has proven to be the plugin of a host, and not another program with a
 * certificate of the cluster. It also checks the authority, which can have changed since the connection was
 * opened.
 */
export function isHost(socket: TLSSocket, { ca }: Pick<Certificates, 'ca'>): boolean {
  const certificate = socket.getPeerX509Certificate();
  if (!socket.authorized || certificate?.subject !== `CN=${subjectOf('host')}`) return false;
  const authorities = ca.toString().match(CERTIFICATES) ?? [];
  return authorities.some((pem) => certificate.verify(new X509Certificate(pem).publicKey));
}

/** Returns the TLS options of a client of the plugin's etcd. */
export function tlsOf({ ca, client: { certificate, key } }: Certificates) {
  // Node.js warns if the TLS server name is an IP address. All server certificates are also valid for
  // `localhost`.
  return { ca, certificate, key, serverName: 'localhost' };
}

interface LeafOptions {
  readonly authority: Authority;
  readonly addresses: readonly string[];
  readonly now: Date;
  readonly renewed: string[];
}

async function ensureLeaf(directory: string, name: LeafName, options: LeafOptions): Promise<KeyPair> {
  const { authority, now } = options;
  const addresses = usages[name].includes('server') ? options.addresses : [];
  const [certificate, key] = await Promise.all([
    readIn(directory, `${name}.crt`),
    readIn(directory, `${name}.key`),
  ]);
  if (certificate && key && isReusable(certificate, key, { ...options, addresses }))
    return { certificate, key };
  const keyPem = newKeyPem();
  const subject = { commonName: subjectOf(name), usages: usages[name], addresses };
  const issued = await issueLeaf({ ...subject, keyPem, authority, now });
  await writeFileAtomic(join(directory, `${name}.key`), keyPem);
  await writeFileAtomic(join(directory, `${name}.crt`), issued);
  options.renewed.push(name);
  return { certificate: Buffer.from(issued), key: Buffer.from(keyPem) };
}

/**
 * A certificate that expires together with its authority is reusable until then: a new one would not last
 * longer.
 */
function isReusable(pem: Buffer, keyPem: Buffer, { authority, addresses, now }: LeafOptions): boolean {
  try {
    const certificate = new X509Certificate(pem);
    const from = Date.parse(certificate.validFrom);
    const to = Date.parse(certificate.validTo);
    return (
      certificate.checkPrivateKey(createPrivateKey(keyPem)) &&
      certificate.verify(authority.certificate.publicKey) &&
      from <= now.getTime() &&
      (to - now.getTime() >= leafLifeMs / 3 || to >= Date.parse(authority.certificate.validTo)) &&
      addresses.every(
        (one) => (isIP(one) ? certificate.checkIP(one) : certificate.checkHost(one)) !== undefined,
      )
    );
  } catch {
    return false;
  }
}

// The X.509 library finds its parts by reflection and refuses to load without this.
import 'reflect-metadata';
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  KeyUsageFlags,
  KeyUsagesExtension,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { createPrivateKey, createPublicKey, generateKeyPairSync, type KeyObject } from 'node:crypto';
import { isIP } from 'node:net';

/** The certificate of an authority and its private key, with which this host signs. */
export interface Signer {
  readonly pem: Buffer;
  readonly key: KeyObject;
}

/** The side of a TLS connection for which a certificate is valid. */
export type Usage = 'server' | 'client';

const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const dayMs = 24 * 60 * 60 * 1000;
/**
 * This date is in the past: otherwise a certificate from a host whose clock is ahead would not be valid yet
 * on the others.
 */
const validFrom = Date.UTC(2016, 8, 1);
/** The date of RFC 5280 for a certificate that does not expire. */
const noExpiry = Date.UTC(9999, 11, 31, 23, 59, 59);
const authorityLifeMs = 20 * 365 * dayMs;
/**
 * How long a host's certificates are valid. It is long, so that they do not expire on running hosts when a
 * clock jumps ahead.
 */
export const leafLifeMs = 10 * 365 * dayMs;

/** Creates a private key (ECDSA, P-256), as PEM. */
export function newKeyPem(): string {
  return generateKeyPairSync('ec', { namedCurve: 'prime256v1' })
    .privateKey.export({ type: 'pkcs8', format: 'pem' })
    .toString();
}

/** Issues the certificate of a new authority, as PEM. */
export async function issueAuthority(keyPem: string, now: Date): Promise<string> {
  const publicKey = await importPublic(keyPem);
  const certificate = await X509CertificateGenerator.createSelfSigned(
    {
      name: [{ CN: ['openebs certificate authority'] }],
      keys: { publicKey, privateKey: await importSigning(createPrivateKey(keyPem)) },
      signingAlgorithm: algorithm,
      notBefore: new Date(Math.min(now.getTime(), validFrom)),
      notAfter: new Date(now.getTime() + authorityLifeMs),
      extensions: [
        new BasicConstraintsExtension(true, 0, true),
        new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
        await SubjectKeyIdentifierExtension.create(publicKey, false, crypto),
      ],
    },
    crypto,
  );
  return `${certificate.toString('pem')}\n`;
}

/**
 * Issues a self-signed certificate, as PEM. A peer can accept it only if it already knows this certificate.
 */
export async function issueSelfSigned(keyPem: string, now: Date): Promise<string> {
  const certificate = await X509CertificateGenerator.createSelfSigned(
    {
      name: [{ CN: ['openebs host'] }],
      keys: {
        publicKey: await importPublic(keyPem),
        privateKey: await importSigning(createPrivateKey(keyPem)),
      },
      signingAlgorithm: algorithm,
      notBefore: new Date(Math.min(now.getTime(), validFrom)),
      notAfter: new Date(noExpiry),
      extensions: [new BasicConstraintsExtension(false, undefined, true)],
    },
    crypto,
  );
  return `${certificate.toString('pem')}\n`;
}

export interface LeafRequest {
  readonly commonName: string;
  readonly keyPem: string;
  readonly authority: Signer;
  readonly usages: readonly Usage[];
  readonly addresses: readonly string[];
  readonly now: Date;
}

/** Issues a certificate that an authority signs, as PEM. It expires with the authority at the latest. */
export async function issueLeaf(request: LeafRequest): Promise<string> {
  const authority = new X509Certificate(request.authority.pem.toString());
  const publicKey = await importPublic(request.keyPem);
  const endMs = Math.min(request.now.getTime() + leafLifeMs, authority.notAfter.getTime());
  const certificate = await X509CertificateGenerator.create(
    {
      subject: [{ CN: [request.commonName] }],
      issuer: authority.subject,
      publicKey,
      signingKey: await importSigning(request.authority.key),
      signingAlgorithm: algorithm,
      notBefore: new Date(Math.min(request.now.getTime(), validFrom)),
      notAfter: new Date(endMs),
      extensions: [
        new BasicConstraintsExtension(false, undefined, true),
        new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
        new ExtendedKeyUsageExtension(request.usages.map((usage) => oids[usage])),
        await SubjectKeyIdentifierExtension.create(publicKey, false, crypto),
        await AuthorityKeyIdentifierExtension.create(authority, false, crypto),
        ...(request.addresses.length === 0 ? [] : [alternativeNames(request.addresses)]),
      ],
    },
    crypto,
  );
  return `${certificate.toString('pem')}\n`;
}

const oids = { server: ExtendedKeyUsage.serverAuth, client: ExtendedKeyUsage.clientAuth };

function alternativeNames(addresses: readonly string[]): SubjectAlternativeNameExtension {
  return new SubjectAlternativeNameExtension(
    addresses.map((value) => ({ type: isIP(value) ? 'ip' : 'dns', value }) as const),
  );
}

// The types of keys differ between Node and browsers, and the check of the dashboard's page reads this file
// too. So they are inferred.
function importPublic(keyPem: string) {
  const der = createPublicKey(keyPem).export({ type: 'spki', format: 'der' });
  return crypto.subtle.importKey('spki', der, algorithm, true, ['verify']);
}

function importSigning(key: KeyObject) {
  const der = key.export({ type: 'pkcs8', format: 'der' });
  return crypto.subtle.importKey('pkcs8', der, algorithm, true, ['sign']);
}

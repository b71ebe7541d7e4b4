/**
 * The certificate authority on this host. `ca.crt`: all authorities that this host trusts, the signing one
 * first. `ca.key`: the key that signs. `successor.json`: this host's progress while the cluster rotates its
 * authority.
 *
 * INVARIANTS
 * - Except for a rotation, the plugin creates an authority only once. Hosts trust only certificates from it,
 *   so a host that created a second one by mistake could not connect to the others. If the authority is
 *   damaged or incomplete, the plugin reports an error with the remedy.
 * - During a rotation the plugin replaces `successor.json` first, in one atomic write, and derives the other
 *   files from it. So after a crash the next start can complete the step.
 * - A rotation never goes back: the host never trusts a former authority again.
 */
import { createPrivateKey, hash, X509Certificate } from 'node:crypto';
import { mkdir, readFile, rm } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { rotationSteps } from '../state/cluster-records.js';
import type { RotationRecord } from '../state/records.js';
import { issueAuthority, newKeyPem, type Signer } from './issuer.js';

/** The authority that signs on this host. */
export interface Authority extends Signer {
  readonly certificate: X509Certificate;
  readonly keyPem: Buffer;
  /**
   * Certificates of all trusted authorities, PEM. They are sorted, so that the text does not change when
   * another authority signs.
   */
  readonly trusted: Buffer;
}

/** The step of a rotation that a host has reached, with the new authority. */
export type RotationProgress = Pick<RotationRecord, 'id' | 'step' | 'authority' | 'privateKey'>;

const shape = z.object({
  schema: z.literal(1),
  id: z.string().min(1),
  step: z.enum(rotationSteps),
  authority: z.string().min(1),
  privateKey: z.string().min(1),
  /** Content of `ca.crt` before the rotation. */
  former: z.string().min(1),
});
type StoredProgress = z.infer<typeof shape>;
export const successorFormat = new Format('successor authority', shape);

/**
 * Returns the SHA-256 of a certificate (DER), hexadecimal. Join tokens and discovery identify an authority by
 * it.
 */
export function fingerprintOf(pem: string | Buffer): string {
  return hash('sha256', new X509Certificate(pem).raw);
}

/**
 * Creates an authority if `ca.crt` and all issued certificates are missing.
 * @throws AppError `internal` for an unusable one
 */
export async function ensureAuthority(
  directory: string,
  { hasIssued, now }: { hasIssued: boolean; now: Date },
): Promise<Authority> {
  await applyRotation(directory);
  const [pem, keyPem] = await Promise.all(['ca.crt', 'ca.key'].map((name) => readIn(directory, name)));
  if (pem && keyPem) return checkAuthority(directory, { pem, keyPem, now });
  if (pem || hasIssued) {
    const missing = pem ? 'ca.key' : keyPem ? 'ca.crt' : 'ca.crt and ca.key';
    throw damaged(directory, `${missing} is missing, although certificates from this authority exist`);
  }
  const newKey = newKeyPem();
  const newPem = await issueAuthority(newKey, now);
  await writeFileAtomic(path.join(directory, 'ca.key'), newKey);
  await writeFileAtomic(path.join(directory, 'ca.crt'), newPem);
  return checkAuthority(directory, { pem: Buffer.from(newPem), keyPem: Buffer.from(newKey), now });
}

/**
 * Reads the rotation that this host takes part in; null if there is none.
 * @throws AppError `internal` if the file is damaged
 */
export function readRotationProgress(directory: string): Promise<StoredProgress | null> {
  const file = path.join(directory, 'successor.json');
  const damaged =
    `${file}, which stores the progress of rotating the certificate authority, is damaged: remove that file. This host then ` +
    'repeats the current step';
  return readJsonFile(file, successorFormat, damaged);
}

/**
 * Stores a step of a rotation on disk. The next `ensureAuthority` applies the step. Does nothing if this host
 * has already completed the step, or trusts only the new authority.
 */
export async function saveRotationStep(
  directory: string,
  { id, step, authority, privateKey }: RotationProgress,
): Promise<void> {
  const before = await readRotationProgress(directory);
  if (before?.id === id) {
    if (rotationSteps.indexOf(step) > rotationSteps.indexOf(before.step))
      await writeProgress(directory, { ...before, step });
    return;
  }
  const former = await readFile(path.join(directory, 'ca.crt'), 'utf8');
  const known = certificatesIn(former);
  if (before === null && known.length === 1 && fingerprintOf(former) === fingerprintOf(authority)) return;
  await writeProgress(directory, { schema: 1, id, step, authority, privateKey, former });
}

/** Installs the authority of another cluster, which this host joins, in a directory that does not exist. */
export async function installAuthority(
  directory: string,
  { authority, authorityKey }: { readonly authority: string; readonly authorityKey: string },
): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 });
  await writeFileAtomic(path.join(directory, 'ca.key'), authorityKey);
  await writeFileAtomic(path.join(directory, 'ca.crt'), authority);
}

async function applyRotation(directory: string): Promise<void> {
  const progress = await readRotationProgress(directory);
  if (progress === null) return;
  const { step, authority, privateKey, former } = progress;
  const known = certificatesIn(former);
  const trusted = { trust: [...known, authority], issue: [authority, ...known], forget: [authority] }[step];
  if (step !== 'trust') await replace(directory, 'ca.key', privateKey);
  await replace(directory, 'ca.crt', [...new Set(trusted)].join(''));
  if (step === 'forget') await rm(path.join(directory, 'successor.json'), { force: true });
}

function certificatesIn(pem: string | Buffer): string[] {
  return pem.toString().match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n?/g) ?? [];
}

async function replace(directory: string, name: string, content: string): Promise<void> {
  const before = await readIn(directory, name);
  if (before?.toString() !== content) await writeFileAtomic(path.join(directory, name), content);
}

function writeProgress(directory: string, progress: StoredProgress): Promise<void> {
  return writeJsonFile(path.join(directory, 'successor.json'), successorFormat, progress);
}

function checkAuthority(
  directory: string,
  { pem, keyPem, now }: { pem: Buffer; keyPem: Buffer; now: Date },
): Authority {
  const all = certificatesIn(pem);
  const [signing = pem.toString()] = all;
  const certificate = parseOrNull(() => new X509Certificate(signing));
  const key = parseOrNull(() => createPrivateKey(keyPem));
  if (certificate === null) throw damaged(directory, 'ca.crt is damaged');
  if (key === null) throw damaged(directory, 'ca.key is damaged');
  if (!certificate.ca || !certificate.checkPrivateKey(key))
    throw damaged(directory, 'ca.crt and ca.key do not belong together');
  if (Date.parse(certificate.validTo) <= now.getTime())
    throw damaged(directory, `ca.crt has expired (${certificate.validTo})`);
  return {
    certificate,
    key,
    pem: Buffer.from(signing),
    keyPem,
    trusted: Buffer.from(all.toSorted().join('')),
  };
}

function damaged(directory: string, what: string): AppError {
  return new AppError(
    'internal',
    `the certificate authority in ${directory} cannot be used: ${what}. Restore ca.crt and ca.key from your own copy of this directory, or copy ` +
      'both files from another host of the cluster. If no host has valid ones: on all hosts, disable the plugin, and remove the container openebs-etcd and this directory. ' +
      'Then enable the plugin on one host, which creates a new authority. Copy both files from there to the other hosts, and then enable the plugin on them',
  );
}

function parseOrNull<T>(parse: () => T): T | null {
  try {
    return parse();
  } catch {
    return null;
  }
}

/** Reads a file in a directory. Returns null if it is missing. */
export function readIn(directory: string, name: string): Promise<Buffer | null> {
  return unlessMissing(readFile(path.join(directory, name)));
}

/**
 * The requests that show the certificate authority of the cluster, and start its rotation
 * (rotation/rotation.ts).
 */
import { randomUUID, X509Certificate } from 'node:crypto';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { keys } from '../state/keys.js';
import type { RotationStep } from '../state/cluster-records.js';
import { records, type RotationRecord } from '../state/records.js';
import type { State } from '../state/state.js';
import { fingerprintOf } from '../certificates/authority.js';
import { issueAuthority, newKeyPem } from '../certificates/issuer.js';
import type { RequestDeps } from './deps.js';
import {
  readRotation,
  participantsOf,
  type Participant,
  hasTaken,
  reasonNotReady,
} from '../rotation/progress.js';

/**
 * What `docker openebs cluster ca` shows. A fingerprint is the SHA-256 of a certificate, hexadecimal. Times
 * are RFC 3339.
 */
export interface AuthorityView {
  readonly fingerprint: string;
  readonly goodUntil: string;
  /** The rotation in progress. */
  readonly rotation: {
    readonly fingerprint: string;
    readonly step: RotationStep;
    readonly startedAt: string;
    readonly hosts: readonly HostProgress[];
  } | null;
}

/** Whether a host has taken the current step, and why it cannot. */
interface HostProgress {
  readonly node: string;
  readonly hostname: string;
  readonly done: boolean;
  readonly problem: string | null;
}

/** Describes the certificate authority, and its rotation if one is in progress. */
export async function viewAuthority(
  ctx: Ctx,
  { own, state }: Pick<RequestDeps, 'own' | 'state'>,
): Promise<AuthorityView> {
  const seen = await readRotation(ctx, state);
  const { rotation } = seen;
  const hosts = rotation === null ? [] : await participantsOf(ctx, state, seen);
  const { authority } = own.certificates();
  return {
    fingerprint: fingerprintOf(authority),
    goodUntil: new Date(new X509Certificate(authority).validTo).toISOString(),
    rotation: rotation && {
      fingerprint: fingerprintOf(rotation.authority),
      step: rotation.step,
      startedAt: rotation.startedAt,
      hosts: hosts.map((host) => {
        const done = hasTaken(host, rotation);
        const { node, hostname } = host;
        return { node, hostname, done, problem: done ? null : reasonNotReady(host) };
      }),
    },
  };
}

export interface RotationOptions {
  readonly confirm: string;
  /** Only checks. */
  readonly isPreview?: boolean | undefined;
}

/**
 * Starts a rotation.
 * @throws `invalid_argument` unless `confirm` is the ID of the cluster
 */
export async function rotateAuthority(
  ctx: Ctx,
  deps: RequestDeps,
  { confirm, isPreview = false }: RotationOptions,
): Promise<AuthorityView> {
  const cluster = deps.clusterId();
  if (cluster === null)
    throw new AppError(
      'not_found',
      'this host does not know the ID of its cluster yet: try again in a moment',
    );
  if (confirm !== cluster)
    throw new AppError(
      'invalid_argument',
      `this rotates the certificate authority of cluster ${cluster}: to confirm, add --confirm ${cluster}`,
    );
  if (isPreview) {
    const seen = await readRotation(ctx, deps.state);
    if (seen.rotation === null) rejectIfHostsMissing(await participantsOf(ctx, deps.state, seen));
    return viewAuthority(ctx, deps);
  }
  const { step } = await beginRotation(ctx, deps.state, deps.node);
  ctx.log.info({ step }, 'rotating the certificate authority of the cluster');
  return viewAuthority(ctx, deps);
}

/**
 * Records a new rotation, with a new authority. If a rotation is in progress already, returns that one.
 * @throws `unavailable` with the hosts that cannot take part
 */
export async function beginRotation(
  ctx: Ctx,
  state: Pick<State, 'get' | 'range' | 'transact'>,
  node: string,
): Promise<RotationRecord> {
  const seen = await readRotation(ctx, state);
  if (seen.rotation !== null) return seen.rotation;
  rejectIfHostsMissing(await participantsOf(ctx, state, seen));
  const now = new Date();
  const privateKey = newKeyPem();
  const rotation: RotationRecord = {
    schema: 1,
    id: randomUUID(),
    step: 'trust',
    authority: await issueAuthority(privateKey, now),
    privateKey,
    node,
    startedAt: now.toISOString(),
  };
  const { ok } = await state.transact(ctx, {
    if: [seen.same, { key: keys.teardown, absent: true }],
    then: [{ put: keys.rotation, value: records.rotation.encode(rotation) }],
  });
  if (ok) return rotation;
  const other = (await readRotation(ctx, state)).rotation;
  if (other !== null) return other;
  throw new AppError('conflict', 'cannot rotate the certificate authority: the cluster is being taken down');
}

function rejectIfHostsMissing(participants: readonly Participant[]): void {
  const missing = participants.flatMap((one) => {
    const why = reasonNotReady(one);
    return why === null ? [] : [`host ${one.hostname} ${why}`];
  });
  if (missing.length === 0) return;
  throw new AppError(
    'unavailable',
    `cannot rotate the certificate authority, because all hosts must take part: ${missing.join(', ')}. Nothing was ` +
      'changed. Wait for a host that is joining. Bring back a host that is unavailable, or remove it with ' +
      '"docker openebs host rm"',
  );
}

/**
 * This host's part in rotating the certificate authority of the cluster. Each host takes the step in shared state, and reports it.
 * When all hosts have reported a step, the first host that notices starts the next one. Each host also has the step on its disk.
 * So if a recovery or a restore removes the rotation from shared state, a host records it there again.
 *
 * INVARIANTS
 * - A step starts when each host has taken the one before. So each host trusts the certificates of all others: no host uses a
 *   certificate of the new authority before all trust it, and none stops trusting the former one while a host still uses it.
 * - A host that joins during a rotation takes part from the moment when it receives the authority.
 */
import { randomUUID, X509Certificate } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { retryUntilDone } from '../../lib/retry.js';
import type { Codec } from '../../state/codec.js';
import { namesOfHosts } from '../../lib/host-names.js';
import { keys } from '../../state/keys.js';
import { revokeUnlessHeld } from '../../state/leases.js';
import {
  records,
  type RotationProgressRecord,
  type RotationRecord,
  type RotationStep,
  rotationSteps,
} from '../../state/records.js';
import { type Operation, pauseUntilChange, type State } from '../../state/state.js';
import { unchanged } from '../../state/transaction.js';
import { fingerprintOf, type RotationProgress } from '../certificates/authority.js';
import { issueAuthority, newKeyPem } from '../certificates/issuer.js';
import { readable } from '../readable.js';
import type { MoveDeps } from '../requests/requests.js';

export interface RotationDeps {
  readonly node: string;
  readonly state: Pick<State, 'get' | 'range' | 'transact' | 'watch'>;
  /** Reads from disk which rotation this host takes part in; null if none. */
  readonly recall: () => Promise<RotationProgress | null>;
  /** Takes the step on this host. False while the etcd member still waits for its turn to restart. Idempotent. */
  readonly take: (ctx: Ctx, rotation: RotationProgress) => Promise<boolean>;
}

/** Without a rotation, the pause doubles up to the second value: a watch tells of the next one. */
const [IDLE_MS, MAX_IDLE_MS] = [5000, 60_000];
const BUSY_MS = 500;
const TURN_TIMEOUT_MS = 180_000;
/** Number of tokens that fit into one transaction. */
const MOST_TOKENS = 100;

/** Runs until the signal aborts. Never rejects. */
export async function followRotation(ctx: Ctx, deps: RotationDeps): Promise<void> {
  const pause = pauseUntilChange(ctx, deps.state, [keys.authority]);
  for (let idleMs = IDLE_MS; !ctx.signal.aborted;) {
    const isBusy = await retryUntilDone(ctx, 'rotate the certificate authority', () =>
      takeNextStep(withDeadline(ctx, TURN_TIMEOUT_MS), deps),
    ).catch(() => false);
    const hasChanged = await pause.sleep(isBusy ? BUSY_MS : idleMs, ctx.signal);
    idleMs = isBusy || hasChanged ? IDLE_MS : Math.min(2 * idleMs, MAX_IDLE_MS);
  }
}

/** Starts the next step when all hosts have taken the current one. @returns whether a rotation is in progress */
export async function takeNextStep(ctx: Ctx, deps: RotationDeps): Promise<boolean> {
  const { state, recall, take } = deps;
  const seen = await readRotation(ctx, state);
  const { rotation } = seen;
  if (rotation === null) {
    await report(ctx, deps, seen, null);
    return resume(ctx, deps, await recall());
  }
  const isTaken = await take(ctx, rotation);
  const taken = isTaken ? { rotation: rotation.id, step: rotation.step } : null;
  if (await report(ctx, deps, seen, taken)) return true;
  const step = nextStepOf(rotation, await participantsOf(ctx, state, seen));
  if (step === 'wait') return true;
  // Removed hosts can no longer read new CHAP accounts. This restricts the older accounts, which they may know.
  if (step === null) await confineAccounts(ctx, state);
  // Another host may have changed the step first: then only that host logs it.
  if (await changeStep(ctx, state, { ...seen, rotation }, step))
    ctx.log.info({ step }, 'all hosts completed the previous step of the certificate authority rotation');
  return step !== null;
}

/** @param taken null if this host has taken no new step @returns whether the record has changed */
async function report(
  ctx: Ctx,
  { node, state }: RotationDeps,
  { hosts, arrivals }: Seen,
  taken: RotationProgressRecord['taken'],
): Promise<boolean> {
  const before = hosts.get(node);
  const now = taken ?? before?.taken ?? null;
  if (before && isDeepStrictEqual(before.taken, now) && !arrivals.has(node)) return false;
  // Without these records the host has not joined completely yet, and a rotation waits for it because of its arrival record.
  const known = [await state.get(ctx, keys.peer(node)), await state.get(ctx, keys.node(node))];
  if (known.every((entry) => entry === null)) return false;
  const value = records.rotationProgress.encode({ schema: 1, node, taken: now });
  const { ok } = await state.transact(ctx, {
    if: [],
    then: [{ put: keys.rotationProgress(node), value }, { delete: keys.arrival(node) }],
  });
  return ok;
}

/** Restores the record of a rotation that shared state has lost. */
async function resume(
  ctx: Ctx,
  { node, state }: RotationDeps,
  left: RotationProgress | null,
): Promise<boolean> {
  if (left === null) return false;
  const { id, step, authority, privateKey } = left;
  const startedAt = new Date().toISOString();
  const value = records.rotation.encode({ schema: 1, id, step, authority, privateKey, node, startedAt });
  const { ok } = await state.transact(ctx, {
    if: [{ key: keys.rotation, absent: true }],
    then: [{ put: keys.rotation, value }],
  });
  if (ok)
    ctx.log.warn(
      { step },
      "restored the record of the certificate authority's rotation, which was missing in etcd: the rotation continues",
    );
  return true;
}

/** @param step null ends the rotation @returns false if another host was first, or while the cluster is being taken down */
async function changeStep(
  ctx: Ctx,
  state: RotationDeps['state'],
  { same, rotation }: Seen & { readonly rotation: RotationRecord },
  step: RotationStep | null,
): Promise<boolean> {
  const then: Operation[] =
    step === null
      ? [{ delete: keys.rotation }]
      : [{ put: keys.rotation, value: records.rotation.encode({ ...rotation, step }) }];
  // Join tokens name the former authority, so they are invalid now.
  if (step === 'issue') {
    const { entries } = await state.range(ctx, keys.joinTokens);
    then.push(...entries.slice(0, MOST_TOKENS).map(({ key }): Operation => ({ delete: key })));
  }
  const { ok } = await state.transact(ctx, { if: [same, { key: keys.teardown, absent: true }], then });
  return ok;
}

/**
 * A host that was removed before the rotation may know the CHAP accounts with which other hosts log in to targets. An account
 * changes only with the next attachment. So until then the targets accept each account only from the address of the host that uses
 * it. Hosts that are no longer in the cluster lose their attachments.
 */
async function confineAccounts(ctx: Ctx, state: Pick<State, 'range' | 'transact'>): Promise<void> {
  const { entries: nodes } = await state.range(ctx, keys.nodes);
  const addresses = new Map(records.node.decodeAll(nodes).map(({ id, address }) => [id, address]));
  const { entries } = await state.range(ctx, keys.attachments);
  const consequence =
    'until the next mount of its volume, a host that was removed from the cluster may still be able to log in to the volume';
  const attachments = readable(ctx, records.attachment, entries, consequence);
  for (const { key, modRevision, record: attachment } of attachments) {
    const { node } = attachment;
    const onlyFrom = addresses.get(node);
    // If the record has changed since it was read, another host has already made this change, or there is a new attachment,
    // which usually has a new account.
    const isSame = { key, modRevision };
    const isGone = [keys.node(node), keys.alive(node)].map((sign) => ({ key: sign, absent: true }) as const);
    if (onlyFrom === undefined)
      await state.transact(ctx, { if: [isSame, ...isGone], then: [{ delete: key }] });
    else if (onlyFrom !== attachment.onlyFrom) {
      const value = records.attachment.encode({ ...attachment, onlyFrom });
      await state.transact(ctx, { if: [isSame], then: [{ put: key, value }] });
    }
  }
}

type Seen = Awaited<ReturnType<typeof readRotation>>;

/** Reads all records below `keys.authority`, at one moment. */
export async function readRotation(ctx: Ctx, state: Pick<State, 'range'>) {
  const { entries } = await state.range(ctx, keys.authority);
  const found = entries.find(({ key }) => key === keys.rotation);
  const below = <T extends { readonly node: string }>(prefix: string, codec: Codec<T>) =>
    new Map(
      entries
        .filter(({ key }) => key.startsWith(prefix))
        .map(({ key, value }) => codec.decode(key, value))
        .map((record) => [record.node, record]),
    );
  return {
    rotation: found ? records.rotation.decode(found.key, found.value) : null,
    /** Condition for a transaction: the rotation has not changed since. */
    same: unchanged(keys.rotation, found ?? null),
    hosts: below(keys.allRotationProgress, records.rotationProgress),
    arrivals: below(keys.arrivals, records.arrival),
  };
}

/** Reads the host records after the arrivals, which a host deletes only after its host record exists. So it misses none. */
export async function participantsOf(ctx: Ctx, state: Pick<State, 'range'>, { hosts, arrivals }: Seen) {
  const [nodes, peers, living] = await Promise.all(
    [keys.nodes, keys.peers, keys.allAlive].map((prefix) => state.range(ctx, prefix)),
  );
  const names = new Map([...arrivals.values()].map(({ node, hostname }) => [node, hostname]));
  // A host with a damaged record takes part too. Its ID then replaces the host name.
  const add = (node: string, record: { readonly hostname: string } | null) =>
    names.set(node, record?.hostname ?? names.get(node) ?? node);
  for (const entry of nodes?.entries ?? [])
    add(entry.key.slice(keys.nodes.length), records.node.decodeOrNull(entry));
  for (const entry of peers?.entries ?? [])
    add(entry.key.slice(keys.peers.length), records.peer.decodeOrNull(entry));
  const alive = new Set(living?.entries.map(({ key }) => key.slice(keys.allAlive.length)));
  const nameOf = namesOfHosts(Array.from(names, ([id, hostname]) => ({ id, hostname })));
  return [...names.keys()].map((node) => ({
    node,
    hostname: nameOf(node),
    alive: alive.has(node),
    /** It has received the authority, but has not reported to shared state yet. */
    arriving: arrivals.has(node) || !hosts.has(node),
    taken: hosts.get(node)?.taken ?? null,
  }));
}

export type Participant = Awaited<ReturnType<typeof participantsOf>>[number];

type Rotation = Pick<RotationRecord, 'id' | 'step'>;

/** Null: the rotation is complete. */
export function nextStepOf(
  rotation: Rotation,
  participants: readonly Participant[],
): RotationStep | 'wait' | null {
  if (!participants.every((one) => hasTaken(one, rotation))) return 'wait';
  return rotationSteps[rotationSteps.indexOf(rotation.step) + 1] ?? null;
}

/** Also true if the host has taken a later step. That happens after shared state was restored from a backup. */
export function hasTaken({ arriving, taken }: Participant, { id, step }: Rotation): boolean {
  if (arriving || taken?.rotation !== id) return false;
  return rotationSteps.indexOf(taken.step) >= rotationSteps.indexOf(step);
}

/** Why a host cannot take part now, as the rest of a sentence that begins with its name; null if it can. */
export function reasonNotReady(host: Participant): string | null {
  if (host.arriving) return 'is still joining';
  return host.alive ? null : 'is unavailable';
}

/** A host that has received the authority normally reports within seconds. A rotation waits for it at most this long. */
const PATIENCE_MS = 10 * 60_000;
const REVOKE_MS = 5000;

/**
 * Call it before a joining host receives the authority: from then on each rotation waits for that host. Deletes what the host
 * reported before it last left the cluster.
 * @throws `conflict` while hosts use certificates of both authorities, because the new host would know only one; also if the
 * rotation has started another step at this moment
 */
export async function expectArrival(
  ctx: Ctx,
  state: Pick<State, 'get' | 'range' | 'transact' | 'lease'>,
  { node, hostname }: { readonly node: string; readonly hostname: string },
): Promise<void> {
  const { rotation, same } = await readRotation(ctx, state);
  if (rotation?.step === 'issue') throw rotationInProgress();
  const value = records.arrival.encode({ schema: 1, node, hostname });
  const lease = await state.lease(ctx, PATIENCE_MS);
  const arrival = { put: keys.arrival(node), value, lease };
  const then: Operation[] = [arrival, { delete: keys.rotationProgress(node) }];
  // Writes the unchanged record again. If another host is about to start the next step, its transaction then fails, and it
  // checks all hosts again.
  if (rotation) then.push({ put: keys.rotation, value: records.rotation.encode(rotation) });
  const held = await revokeUnlessHeld(ctx, lease, async () =>
    (await state.transact(ctx, { if: [same], then })).ok ? lease : null,
  );
  if (held === null) throw rotationInProgress();
  setTimeout(() => {
    lease.revoke({ ...ctx, signal: AbortSignal.timeout(REVOKE_MS) }).catch(() => undefined);
  }, PATIENCE_MS).unref();
}

function rotationInProgress(): AppError {
  return new AppError(
    'conflict',
    'the cluster is rotating its certificate authority and accepts no new hosts for some seconds. Try again with a new ' +
      'token. To see the progress, run "docker openebs cluster ca" on a host of the cluster',
  );
}

export type AuthorityView = Awaited<ReturnType<typeof viewAuthority>>;

/** Fingerprints: SHA-256 of the certificate, hexadecimal. Times: RFC 3339. */
export async function viewAuthority(ctx: Ctx, { own, state }: Pick<MoveDeps, 'own' | 'state'>) {
  const seen = await readRotation(ctx, state);
  const { rotation } = seen;
  const hosts = rotation === null ? [] : await participantsOf(ctx, state, seen);
  const { authority } = own.certificates();
  return {
    fingerprint: fingerprintOf(authority),
    goodUntil: new Date(new X509Certificate(authority).validTo).toISOString(),
    /** The rotation in progress. */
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

export async function rotateAuthority(
  ctx: Ctx,
  deps: MoveDeps,
  { confirm }: { readonly confirm: string },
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
  const { step } = await beginRotation(ctx, deps.state, deps.node);
  ctx.log.info({ step }, 'rotating the certificate authority of the cluster');
  return viewAuthority(ctx, deps);
}

/** If a rotation is in progress already, returns that one. @throws `unavailable` with the hosts that cannot take part */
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
      '"docker openebs cluster remove-node"',
  );
}

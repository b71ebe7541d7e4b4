/**
 * This host's part in rotating the certificate authority of the cluster. Each host takes the step in shared
 * state, and reports it. When all hosts have reported a step, the first host that notices starts the next
 * one. Each host also has the step on its disk. So if a recovery or a restore removes the rotation from
 * shared state, a host records it there again.
 *
 * INVARIANTS
 * - A step starts when each host has taken the one before. So each host trusts the certificates of all
 *   others: no host uses a certificate of the new authority before all trust it, and none stops trusting the
 *   former one while a host still uses it.
 * - A host that joins during a rotation takes part from the moment when it receives the authority.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Ctx, withDeadline } from '../../context.js';
import { backoffMs, retryUntilDone } from '../../lib/retry.js';
import { keys } from '../state/keys.js';
import type { RotationStep } from '../state/cluster-records.js';
import { records, type RotationProgressRecord, type RotationRecord } from '../state/records.js';
import { type Operation, pauseUntilChange, type State } from '../state/state.js';
import type { RotationProgress } from '../certificates/authority.js';
import { readable } from '../readable.js';
import { type RotationState, readRotation, participantsOf, nextStepOf } from './progress.js';

export interface RotationDeps {
  readonly node: string;
  readonly state: State;
  /** Reads from disk which rotation this host takes part in; null if none. */
  readonly recall: () => Promise<RotationProgress | null>;
  /**
   * Applies the step on this host. Returns false while the etcd member still waits for the restart lock.
   * Idempotent.
   */
  readonly take: (ctx: Ctx, rotation: RotationProgress) => Promise<boolean>;
}

/** Without a rotation, the pauses grow: a watch reports the start of the next one. */
const IDLE = { minMs: 5000, maxMs: 60_000 };
const BUSY_MS = 500;
const ROUND_TIMEOUT_MS = 180_000;
/** Number of tokens that fit into one transaction. */
const MAX_TOKENS = 100;

/** Takes part in each rotation. Runs until the signal aborts. Never rejects. */
export async function followRotation(ctx: Ctx, deps: RotationDeps): Promise<void> {
  const pause = pauseUntilChange(ctx, deps.state, [keys.authority]);
  for (let idlePauses = 1; !ctx.signal.aborted;) {
    const isBusy = await retryUntilDone(ctx, 'rotate the certificate authority', () =>
      takeNextStep(withDeadline(ctx, ROUND_TIMEOUT_MS), deps),
    ).catch(() => false);
    const hasChanged = await pause.sleep(isBusy ? BUSY_MS : backoffMs(IDLE, idlePauses), ctx.signal);
    idlePauses = isBusy || hasChanged ? 1 : idlePauses + 1;
  }
}

/**
 * Starts the next step when all hosts have taken the current one.
 * @returns whether a rotation is in progress
 */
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
  // Removed hosts can no longer read new CHAP accounts. This restricts the older accounts, which they may
  // know.
  if (step === null) await confineAccounts(ctx, state);
  // Another host may have changed the step first: then only that host logs it.
  if (await changeStep(ctx, state, { ...seen, rotation }, step))
    ctx.log.info({ step }, 'all hosts completed the previous step of the certificate authority rotation');
  return step !== null;
}

/**
 * Records this host's progress, and returns true if the record has changed.
 * @param taken null if this host has taken no new step
 */
async function report(
  ctx: Ctx,
  { node, state }: RotationDeps,
  { hosts, pendingJoins }: RotationState,
  taken: RotationProgressRecord['taken'],
): Promise<boolean> {
  const before = hosts.get(node);
  const now = taken ?? before?.taken ?? null;
  if (before && isDeepStrictEqual(before.taken, now) && !pendingJoins.has(node)) return false;
  // Without these records the host has not joined completely yet, and a rotation waits for it because of its
  // pending join.
  const known = [await state.get(ctx, keys.peer(node)), await state.get(ctx, keys.node(node))];
  if (known.every((entry) => entry === null)) return false;
  const value = records.rotationProgress.encode({ schema: 1, node, taken: now });
  const { ok } = await state.transact(ctx, {
    if: [],
    then: [{ put: keys.rotationProgress(node), value }, { delete: keys.pendingJoin(node) }],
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

/**
 * Moves the rotation to a step, or ends it if `step` is null.
 * @returns false if another host was first, or while the cluster is being taken down
 */
async function changeStep(
  ctx: Ctx,
  state: RotationDeps['state'],
  { same, rotation }: RotationState & { readonly rotation: RotationRecord },
  step: RotationStep | null,
): Promise<boolean> {
  const then: Operation[] =
    step === null
      ? [{ delete: keys.rotation }]
      : [{ put: keys.rotation, value: records.rotation.encode({ ...rotation, step }) }];
  // Join tokens name the former authority, so they are invalid now.
  if (step === 'issue') {
    const { entries } = await state.range(ctx, keys.joinTokens);
    then.push(...entries.slice(0, MAX_TOKENS).map(({ key }): Operation => ({ delete: key })));
  }
  const { ok } = await state.transact(ctx, { if: [same, { key: keys.teardown, absent: true }], then });
  return ok;
}

/**
 * A host that was removed before the rotation may know the CHAP accounts with which other hosts log in to
 * targets. An account changes only with the next attachment. So until then the targets accept each account
 * only from the address of the host that uses it. Hosts that are no longer in the cluster lose their
 * attachments.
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
    // If the record has changed since it was read, another host has already made this change, or there is a
    // new attachment, which usually has a new account.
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

/** Makes each rotation of the certificate authority, and each other join, wait for a host that is joining. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { keys } from '../state/keys.js';
import { revokeUnlessHeld } from '../state/leases.js';
import { records } from '../state/records.js';
import type { Comparison, Operation, State } from '../state/state.js';
import { readRotation } from './progress.js';

/**
 * A host that has received the authority normally reports within seconds. A rotation waits for it at most
 * this long.
 */
const JOIN_TIMEOUT_MS = 10 * 60_000;
const REVOKE_MS = 5000;

/**
 * Records that a host is joining. Call it before a joining host receives the authority: from then on each
 * rotation waits for that host. Deletes what the host reported before it last left the cluster.
 * @param alone from `rejectOtherJoins`
 * @throws `conflict` while hosts use certificates of both authorities, because the new host would know only
 * one; also if the rotation has started another step at this moment, or `alone` no longer holds
 */
export async function recordPendingJoin(
  ctx: Ctx,
  state: Pick<State, 'get' | 'range' | 'transact' | 'lease'>,
  { node, hostname }: { readonly node: string; readonly hostname: string },
  alone?: Comparison,
): Promise<void> {
  const { rotation, same } = await readRotation(ctx, state);
  if (rotation?.step === 'issue') throw rotationInProgress();
  const value = records.pendingJoin.encode({ schema: 1, node, hostname });
  const lease = await state.lease(ctx, JOIN_TIMEOUT_MS);
  const pendingJoin = { put: keys.pendingJoin(node), value, lease };
  const then: Operation[] = [pendingJoin, { delete: keys.rotationProgress(node) }];
  // Writes the unchanged record again. If another host is about to start the next step, its transaction then
  // fails, and it checks all hosts again.
  if (rotation) then.push({ put: keys.rotation, value: records.rotation.encode(rotation) });
  const held = await revokeUnlessHeld(ctx, lease, async () =>
    (await state.transact(ctx, { if: alone ? [same, alone] : [same], then })).ok ? lease : null,
  );
  if (held === null) throw alone && !rotation ? otherJoinError('another host') : rotationInProgress();
  setTimeout(() => {
    lease.revoke({ ...ctx, signal: AbortSignal.timeout(REVOKE_MS) }).catch(() => undefined);
  }, JOIN_TIMEOUT_MS).unref();
}

/**
 * Checks that the cluster has the records of each other host that it has accepted, so that a conflict with
 * them can be seen. Returns a comparison that holds until it accepts the next one.
 * @throws `conflict`
 */
export async function rejectOtherJoins(ctx: Ctx, state: State, node: string): Promise<Comparison> {
  const { entries, revision } = await state.range(ctx, keys.pendingJoins);
  // A host writes its heartbeat only after the records that it has carried along.
  for (const other of records.pendingJoin.decodeAll(entries))
    if (other.node !== node && (await state.get(ctx, keys.alive(other.node))) === null)
      throw otherJoinError(`host ${other.hostname || other.node}`);
  return { prefix: keys.pendingJoins, noPutAfter: revision };
}

function otherJoinError(host: string): AppError {
  return new AppError(
    'conflict',
    `this host has not joined, because ${host} is joining, and may bring the same names: repeat the command when that one has joined, ` +
      `or after ${String(JOIN_TIMEOUT_MS / 60_000)} minutes`,
  );
}

function rotationInProgress(): AppError {
  return new AppError(
    'conflict',
    'the cluster is rotating its certificate authority and accepts no new hosts for some seconds. Try again with a new ' +
      'token. To see the progress, run "docker openebs cluster ca" on a host of the cluster',
  );
}

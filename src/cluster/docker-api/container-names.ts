/**
 * Locks the name of a new container in the whole cluster, so that no other host creates one with this name at
 * the same moment.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { keys } from '../state/keys.js';
import { revokeUnlessHeld } from '../state/leases.js';
import { records } from '../state/records.js';
import type { Lease, State } from '../state/state.js';

interface Owner {
  readonly node: string;
  readonly state: State;
}

const RESERVED_MS = 10_000;
const TIMEOUT_MS = 2000;

/**
 * Runs the action while this host holds the lock for the name. If etcd is unavailable, the action runs
 * without the lock.
 * @throws `conflict` if another host has it
 */
export async function reserveName<T>(
  ctx: Ctx,
  owner: Owner,
  name: string,
  action: () => Promise<T>,
): Promise<T> {
  const lease = await lock(ctx, owner, name);
  try {
    return await action();
  } finally {
    // The caller's signal may already have aborted.
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    await lease?.revoke({ ...ctx, signal }).catch(() => undefined);
  }
}

async function lock(ctx: Ctx, { node, state }: Owner, name: string): Promise<Lease | null> {
  try {
    const limited = withDeadline(ctx, TIMEOUT_MS);
    const lease = await state.lease(limited, RESERVED_MS);
    return await revokeUnlessHeld(ctx, lease, async () => {
      const key = keys.containerName(name);
      const value = records.containerName.encode({ schema: 1, node });
      const { ok } = await state.transact(limited, {
        if: [{ key, absent: true }],
        then: [{ put: key, value, lease }],
      });
      if (ok) return lease;
      throw new AppError(
        'conflict',
        // Programs recognize Docker's sentence, and try again.
        `Conflict. The container name "/${name}" is already in use by container that somebody else is creating now. Try again`,
      );
    });
  } catch (reason) {
    if (hasCode(reason, 'conflict')) throw reason;
    ctx.log.warn({ err: reason, container: name }, 'cannot reserve the name of a new container in etcd');
    return null;
  }
}

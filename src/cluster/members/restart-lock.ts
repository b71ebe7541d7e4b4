/** The lock that decides which host may restart its etcd member (member-restart.ts). */
import type { Ctx } from '../../context.js';
import { revokeUnlessHeld } from '../state/leases.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import type { Comparison, Lease, State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { describeRestart } from './plan.js';

/** The lock must last while this host's member restarts, and its etcd client switches to another member. */
const TTL_MS = 30_000;

/** The lock that a host needs to restart its etcd member. */
export interface RestartLock {
  /** Returns what prevents this host from taking the lock, or null if nothing does. */
  busy(ctx: Ctx): Promise<string | null>;
  /** Takes the lock. Returns what prevents that, or null if this host has it now. */
  take(ctx: Ctx, hostname: string): Promise<string | null>;
  /** Whether this host certainly holds the lock. */
  readonly held: boolean;
  release(ctx: Ctx): Promise<void>;
}

/**
 * Decides which host restarts its etcd member: the one that holds the key `keys.memberRestart`, with a lease.
 * A host gets it only while the manager of the members is idle, and the manager starts a change only while
 * nobody holds it. Both check this in the transaction that writes their own key, so only the first of them
 * succeeds.
 */
export function createRestartLock(
  node: string,
  state: Pick<State, 'get' | 'transact' | 'lease'>,
): RestartLock {
  let lease: Lease | null = null;

  async function check(ctx: Ctx): Promise<{ busy: string | null; same: Comparison }> {
    const [restart, manager] = await Promise.all([
      state.get(ctx, keys.memberRestart),
      state.get(ctx, keys.manager),
    ]);
    const same = unchanged(keys.manager, manager);
    if (restart) {
      const { hostname } = records.memberRestart.decode(restart.key, restart.value);
      return { busy: describeRestart(hostname), same };
    }
    const doing = manager ? records.manager.decode(manager.key, manager.value).doing : '';
    return { busy: doing === '' ? null : doing, same };
  }

  return {
    busy: async (ctx: Ctx): Promise<string | null> => (await check(ctx)).busy,
    async take(ctx: Ctx, hostname: string): Promise<string | null> {
      const { busy, same } = await check(ctx);
      if (busy !== null) return busy;
      const granted = await state.lease(ctx, TTL_MS);
      const value = records.memberRestart.encode({ schema: 1, node, hostname });
      lease = await revokeUnlessHeld(ctx, granted, async () => {
        const { ok } = await state.transact(ctx, {
          if: [{ key: keys.memberRestart, absent: true }, same],
          then: [{ put: keys.memberRestart, value, lease: granted }],
        });
        return ok ? granted : null;
      });
      return lease
        ? null
        : 'another host restarts its etcd member first, or the plugin is changing the etcd members';
    },
    get held(): boolean {
      return lease?.lost.aborted === false;
    },
    async release(ctx: Ctx): Promise<void> {
      const before = lease;
      lease = null;
      await before?.revoke(ctx);
    },
  };
}

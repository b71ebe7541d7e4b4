/** The lock that decides which host changes the etcd members (manager.ts). */
import type { Ctx } from '../../context.js';
import { revokeUnlessHeld } from '../state/leases.js';
import { keys } from '../state/keys.js';
import { type ManagerRecord, records } from '../state/records.js';
import type { Comparison, Lease, Operation, State } from '../state/state.js';

type LockState = Pick<State, 'get' | 'lease' | 'transact'>;

const TTL_MS = 10_000;

/** The lock that a host needs to change the etcd members. */
export interface ManagerLock {
  /** Takes the lock if it is free. Returns whether this host holds it now. */
  hold(ctx: Ctx): Promise<boolean>;
  /** Publishes what the manager does, together with `then`. Returns false if this host has lost the lock. */
  write(ctx: Ctx, doing: string, then?: readonly Operation[]): Promise<boolean>;
  /**
   * Publishes a change before it starts. Returns false without the lock, or while another host restarts its
   * member.
   */
  begin(ctx: Ctx, doing: string): Promise<boolean>;
  /** Reads which host is the manager, and what it does. */
  read(ctx: Ctx): Promise<ManagerRecord | null>;
  release(ctx: Ctx): Promise<void>;
}

/**
 * Creates this host's handle for the lock. The lock is a key with a lease, and its creator is the manager.
 * Each write checks that this host still owns the key.
 */
export function createManagerLock(node: string, state: LockState): ManagerLock {
  const key = keys.manager;
  let held: { readonly lease: Lease; readonly createRevision: number } | null = null;
  let published = '';
  const valueOf = (doing: string) => records.manager.encode({ schema: 1, node, doing });

  async function take(ctx: Ctx): Promise<boolean> {
    if ((await state.get(ctx, key)) !== null) return false;
    const lease = await state.lease(ctx, TTL_MS);
    held = await revokeUnlessHeld(ctx, lease, async () => {
      const put = { put: key, value: valueOf(''), lease };
      const taken = await state.transact(ctx, { if: [{ key, absent: true }], then: [put] });
      return taken.ok ? { lease, createRevision: taken.revision } : null;
    });
    published = '';
    return held !== null;
  }

  async function put(ctx: Ctx, doing: string, unless: readonly Comparison[], then: readonly Operation[]) {
    if (held === null || held.lease.lost.aborted) return false;
    const { createRevision, lease } = held;
    const fence = { key, createRevision };
    const own = { put: key, value: valueOf(doing), lease };
    const { ok } = await state.transact(ctx, { if: [fence, ...unless], then: [own, ...then] });
    if (ok) published = doing;
    // If this host still has the lock, another one is restarting its member.
    else if ((await state.get(ctx, key))?.createRevision !== createRevision) held = null;
    return ok;
  }

  return {
    async hold(ctx: Ctx): Promise<boolean> {
      if (held?.lease.lost.aborted === true) held = null;
      return held !== null || take(ctx);
    },
    async write(ctx: Ctx, doing: string, then: readonly Operation[] = []): Promise<boolean> {
      const isPublished = held?.lease.lost.aborted === false && doing === published && then.length === 0;
      return isPublished || put(ctx, doing, [], then);
    },
    begin: (ctx: Ctx, doing: string): Promise<boolean> =>
      put(ctx, doing, [{ key: keys.memberRestart, absent: true }], []),
    async read(ctx: Ctx): Promise<ManagerRecord | null> {
      const entry = await state.get(ctx, key);
      return entry && records.manager.decode(entry.key, entry.value);
    },
    async release(ctx: Ctx): Promise<void> {
      const { lease } = held ?? {};
      held = null;
      await lease?.revoke(ctx);
    },
  };
}

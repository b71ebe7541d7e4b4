import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../context.js';
import type { Lease } from './state.js';

/**
 * Attempts to create a key with this lease, and returns the result. Revokes the lease if the result is null
 * or the attempt fails: if only the answer was lost, the key exists, and this process would keep it alive
 * without knowing that it holds it.
 */
export async function revokeUnlessHeld<T>(
  ctx: Ctx,
  lease: Lease,
  attempt: () => Promise<T | null>,
): Promise<T | null> {
  let held: T | null = null;
  try {
    held = await attempt();
    return held;
  } finally {
    if (held === null) await lease.revoke(ctx).catch(() => undefined);
  }
}

/** An ID for a lease: 63 random bits, never zero, decimal as etcd3 needs it. */
export function randomLeaseId(): string {
  return String((randomBytes(8).readBigUInt64BE() >> 1n) | 1n);
}

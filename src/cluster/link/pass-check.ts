/** Decides by its pass whether a new connection to the link has to wait. */
import { type Ctx, withDeadline } from '../../context.js';
import { RecentMap } from '../../lib/recent-map.js';
import { sleep } from '../../lib/sleep.js';
import type { CallerKind } from '../../lib/waiting-room.js';
import { findPass, HOST_PASS, isMadeWith } from './pass.js';
import type { Routes } from './routes.js';
import type { Trust } from './trust.js';

export interface PassCheckDeps {
  readonly trust: Pick<Trust, 'passKey'>;
  readonly routes: Routes;
}

const REMEMBERED_PASSES = 10_000;
/** Anybody can send a token ID, so all connections within this time share one read of etcd. */
const BATCH_MS = 50;
const READ_MS = 1000;

/** Creates the check that the waiting room runs for each connection. The check never rejects. */
export function createPassCheck(ctx: Ctx, deps: PassCheckDeps): (greeting: Buffer) => Promise<CallerKind> {
  const used = new RecentMap<string, true>(REMEMBERED_PASSES);
  let nextRead: Promise<ReadonlyMap<string, string> | null> | null = null;
  const readTokens = async () => {
    await sleep(BATCH_MS, ctx.signal);
    nextRead = null;
    // If the read fails, the caller waits like one without a pass, and its request gets the reason.
    return deps.routes.passKeys(withDeadline(ctx, READ_MS)).catch(() => null);
  };
  return async (greeting) => {
    const pass = findPass(greeting);
    if (pass === null) return 'unauthenticated';
    const isHost = pass.holder.startsWith(HOST_PASS);
    const key = isHost
      ? deps.trust.passKey(pass.holder)
      : (await (nextRead ??= readTokens()))?.get(pass.holder);
    if (key === undefined || !isMadeWith(pass, key) || used.has(pass.nonce)) return 'unauthenticated';
    // The nonce is copied, because it is a slice that would keep the whole greeting in memory.
    used.set(Buffer.from(pass.nonce).toString(), true);
    return isHost ? 'trusted' : 'invited';
  };
}

/** Decides by its pass whether a new connection to the port for joins has to wait. */
import { type Ctx, withDeadline } from '../../context.js';
import { RecentMap } from '../../lib/recent-map.js';
import { sleep } from '../../lib/sleep.js';
import type { Standing } from '../../lib/waiting-room.js';
import type { Certificates } from '../certificates/certificates.js';
import { findPass, HOST_PASS, isMadeWith } from '../link/pass.js';
import type { Tokens } from './tokens.js';

export interface StandingDeps {
  readonly certificates: () => Pick<Certificates, 'caKey'>;
  readonly tokens: Pick<Tokens, 'secretSums'>;
}

const REMEMBERED_PASSES = 10_000;
/** Anybody can name a token, so all who arrive within this time share one read of etcd. */
const TOGETHER_MS = 50;
const READ_MS = 1000;

/** The returned function never rejects. */
export function createStandingCheck(ctx: Ctx, deps: StandingDeps): (greeting: Buffer) => Promise<Standing> {
  const used = new RecentMap<string, true>(REMEMBERED_PASSES);
  let nextRead: Promise<ReadonlyMap<string, string> | null> | null = null;
  const readTokens = async () => {
    await sleep(TOGETHER_MS, ctx.signal);
    nextRead = null;
    // Then the caller waits like a stranger, and its request gets the reason.
    return deps.tokens.secretSums(withDeadline(ctx, READ_MS)).catch(() => null);
  };
  return async (greeting) => {
    const pass = findPass(greeting);
    if (pass === null) return 'stranger';
    const isHost = pass.holder === HOST_PASS;
    const key = isHost
      ? deps.certificates().caKey.toString()
      : (await (nextRead ??= readTokens()))?.get(pass.holder);
    if (key === undefined || !isMadeWith(pass, key) || used.has(pass.nonce)) return 'stranger';
    // A copy, because the nonce is a slice that would keep the whole greeting in memory.
    used.set(Buffer.from(pass.nonce).toString(), true);
    return isHost ? 'trusted' : 'invited';
  };
}

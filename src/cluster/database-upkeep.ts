/**
 * Makes a full etcd (alarm NOSPACE) writable again. Never writes to it, because a full etcd rejects each put
 * and each new lease.
 *
 * INVARIANTS
 * - A member does not answer while it is defragmented. So only one is defragmented at a time, the leader
 *   last.
 * - Defragmentation waits for unreachable voters, but not for dead ones: the manager cannot remove them while
 *   etcd is full.
 * - The alarm is cleared only after each database is below the limit. Otherwise the next write would raise it
 *   again.
 *
 * etcd compares its quota with the size of the database file, not with the data in it. Source: its package
 * etcdserver, quota.go.
 */
import { type Ctx, withDeadline } from '../context.js';
import { hasCode } from '../errors.js';
import { keys } from './state/keys.js';
import type { EtcdMaintenance, Members, MemberStatus } from './state/members.js';
import type { ManagerLock } from './members/manager-lock.js';
import { QUOTA_BYTES } from './members/etcd-container.js';
import type { MemberView, ObservedCluster } from './members/observation.js';
import { memberName, memberNames } from './members/plan.js';

export interface DatabaseUpkeepDeps {
  readonly members: Members & Pick<EtcdMaintenance, 'compact' | 'count' | 'defragment' | 'disarmNoSpace'>;
  readonly graceMs: number;
  readonly quotaBytes?: number;
  /** Whether this host is the one in the cluster that maintains the databases. */
  readonly isMine: (ctx: Ctx, observed: ObservedCluster) => Promise<boolean>;
  readonly now?: () => number;
}

/**
 * Pause after an attempt without success. After a timeout, a member may still be working on its
 * defragmentation.
 */
const RETRY_MS = 5 * 60_000;
const COUNT_MS = 10_000;
const PROBLEM = 'etcd is out of space';

/** Compacts and defragments a full etcd, and then clears its alarm. */
export class DatabaseUpkeep {
  readonly #deps: Required<DatabaseUpkeepDeps>;
  /**
   * The maximum size of a database after a defragmentation. A larger one would fill up again within moments.
   */
  readonly #limit: number;
  #nextAt = -Infinity;
  /** The message that the data itself is too large. It names the keys that fill etcd. */
  #fullReport: string | null = null;
  /** What the upkeep does or waits for; null if there is nothing to do. */
  doing: string | null = null;

  constructor(deps: DatabaseUpkeepDeps) {
    this.#deps = { quotaBytes: QUOTA_BYTES, now: () => performance.now(), ...deps };
    this.#limit = this.#deps.quotaBytes * 0.9;
  }

  /**
   * Frees space in etcd if it needs that.
   * @returns whether etcd accepts writes again
   * @throws the error of etcd
   */
  async repair(ctx: Ctx, observed: ObservedCluster): Promise<boolean> {
    // An etcd with corrupt data stays as it is.
    if (!hasNoSpace(observed) || observed.alarms.includes('CORRUPT')) {
      this.#reset();
      return false;
    }
    if (!(await this.#deps.isMine(ctx, observed))) {
      this.doing = `${PROBLEM}: another host is freeing space`;
      return false;
    }
    if (this.#deps.now() < this.#nextAt) return false;
    const voters = observed.members.filter(({ learner }) => !learner);
    const leader = voters.find((member) => member.leader);
    const expected = voters.filter(
      ({ unreachableMs }) => unreachableMs > 0 && unreachableMs < this.#deps.graceMs,
    );
    if (!leader || expected.length > 0) {
      const missing = leader ? `${memberNames(expected)} to answer` : 'a leader';
      this.doing = `${PROBLEM}: waiting for ${missing} before freeing space`;
      return false;
    }
    const followers = voters.filter((member) => member !== leader && member.unreachableMs === 0);
    return this.#freeSpace(ctx, observed, followers, leader);
  }

  #reset(): void {
    this.#nextAt = -Infinity;
    this.#fullReport = null;
    this.doing = null;
  }

  async #freeSpace(
    ctx: Ctx,
    observed: ObservedCluster,
    followers: readonly MemberView[],
    leader: MemberView,
  ): Promise<boolean> {
    const { isMine, members } = this.#deps;
    this.#begin(ctx, 'compact', `${PROBLEM}: removing old revisions`);
    await members.compact(ctx, leader.clientUrl);
    const tooLarge: number[] = [];
    const all = [...followers, leader];
    for (const member of all) {
      // Another host may have become the manager.
      if (!(await isMine(ctx, observed))) return false;
      // A member may have failed since the observation. The next call waits for it.
      const now = await Promise.all(all.map((one) => members.status(ctx, one.clientUrl).catch(() => null)));
      if (now.includes(null)) return false;
      const { dbBytes, dbBytesInUse } = await this.#shrink(ctx, member);
      if (dbBytes > this.#limit) tooLarge.push(dbBytesInUse);
    }
    if (tooLarge.length > 0) {
      this.#fullReport ??= await this.#reportFull(ctx, Math.max(...tooLarge));
      this.doing = this.#fullReport;
      this.#nextAt = this.#deps.now() + RETRY_MS;
      return false;
    }
    this.#begin(ctx, 'disarm', 'etcd has free space again: clearing the alarm NOSPACE to allow writes');
    await members.disarmNoSpace(ctx);
    this.#reset();
    return true;
  }

  /** Defragments the member if that can help. @returns its status afterwards */
  async #shrink(ctx: Ctx, member: MemberView): Promise<MemberStatus> {
    const { members } = this.#deps;
    const status = await members.status(ctx, member.clientUrl);
    // etcd reports the used space late. So the first attempt defragments also if the data itself seems too
    // large.
    const canHelp = status.dbBytesInUse <= this.#limit || this.#fullReport === null;
    if (status.dbBytes <= this.#limit || !canHelp) return status;
    this.#begin(ctx, 'defragment', `${PROBLEM}: defragmenting the member on ${memberName(member)}`);
    this.#nextAt = this.#deps.now() + RETRY_MS;
    await members.defragment(ctx, member.clientUrl);
    this.#nextAt = -Infinity;
    return members.status(ctx, member.clientUrl);
  }

  #begin(ctx: Ctx, step: string, why: string): void {
    ctx.log.info({ step, why }, 'maintaining the etcd database');
    this.doing = why;
  }

  async #reportFull(ctx: Ctx, inUse: number): Promise<string> {
    const why = `${PROBLEM}: ${mebibytes(inUse)} of ${mebibytes(this.#deps.quotaBytes)} contain data that is in use`;
    const text = `${why}. ${await this.#describeKeys(ctx)}`;
    ctx.log.error({ text }, 'etcd is full and rejects writes until you delete data');
    return text;
  }

  /** Counts keys, which is cheap. To get their sizes, this host would have to read all data. */
  async #describeKeys(ctx: Ctx): Promise<string> {
    const limited = withDeadline(ctx, COUNT_MS);
    const count = (prefix: string) => this.#deps.members.count(limited, prefix);
    try {
      const counted = await Promise.all(
        prefixes.map(async (prefix) => ({ prefix, keys: await count(prefix) })),
      );
      const outside = (await count('')) - (await count(keys.root));
      const most = [...counted, { prefix: `keys outside ${keys.root}`, keys: outside }]
        .filter(({ keys: many }) => many > 0)
        .toSorted((one, other) => other.keys - one.keys)
        .slice(0, 4)
        .map(({ prefix, keys: many }) => `${prefix} (${String(many)})`);
      return `Largest groups of keys: ${most.join(', ')}. ${REMEDY}`;
    } catch {
      return REMEDY;
    }
  }
}

const prefixes = [
  keys.events,
  keys.objects,
  keys.services,
  keys.vsms,
  keys.routes,
  keys.registry,
  keys.volumes,
  keys.targets,
  keys.attachments,
  keys.trash,
  keys.policies,
  keys.inventories,
];
const REMEDY =
  'Delete what you do not need: events (set a lower EVENTS_MAX_COUNT), registrations (let policies register fewer keys), ' +
  'volumes, or keys of other programs. The plugin then frees the space automatically';

export function hasNoSpace({ alarms }: ObservedCluster): boolean {
  return alarms.includes('NOSPACE');
}

function mebibytes(bytes: number): string {
  return `${String(Math.ceil(bytes / 2 ** 20))} MiB`;
}

/**
 * Decides whether this host repairs a full etcd. That is the host with the manager lock, or the one with the
 * leader if etcd is too full for anybody to take the lock.
 */
export async function isUpkeepHost(
  ctx: Ctx,
  lock: Pick<ManagerLock, 'hold'>,
  isLeader: boolean,
): Promise<boolean> {
  try {
    return await lock.hold(ctx);
  } catch (reason) {
    if (!hasCode(reason, 'no_space')) throw reason;
    return isLeader;
  }
}

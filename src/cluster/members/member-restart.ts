/**
 * Restarts the etcd member of this host for a new plugin version or certificate authority, when `planRestart`
 * allows it and this host has the lock. If a member does not work with the new image, it keeps that image:
 * its data may have the new format already, which an older etcd refuses. The other hosts then do not restart
 * theirs.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { pollUntil } from '../../lib/poll.js';
import { sleep } from '../../lib/sleep.js';
import type { EtcdMaintenance, Members } from '../state/members.js';
import type { LocalMember } from './local-member.js';
import type { MemberContainer } from './member-container.js';
import type { MemberView, Observation, ObservedCluster } from './observation.js';
import { hasCaughtUp, memberName, memberNames } from './plan.js';
import type { RestartLock } from './restart-lock.js';

/** The state of a restart that is due or has failed. */
export interface RestartView {
  /** What the restart waits for, or why it has failed. */
  readonly why: string;
  /** The member has not worked since its restart. */
  readonly failed: boolean;
}

export interface MemberRestartDeps {
  readonly lock: RestartLock;
  readonly members: Members & Pick<EtcdMaintenance, 'moveLeader'>;
  readonly observation: Observation;
  readonly local: LocalMember;
  readonly hostname: (ctx: Ctx) => Promise<string>;
  readonly member: MemberContainer;
  readonly pollMs?: number;
}

/**
 * The time for a restart, even with a slow engine. After it, another host may restart its member if all
 * others are healthy.
 */
const RESTART_MS = 180_000;
const HEALTHY_MS = 60_000;
const POLL_MS = 200;

/** Restarts the etcd member of this host when it is due and safe. */
export class MemberRestart {
  readonly #deps: MemberRestartDeps;
  #waitReason = 'the other members have not been checked yet';
  #failure: string | null = null;

  constructor(deps: MemberRestartDeps) {
    this.#deps = deps;
  }

  /** Describes the restart that is due or has failed. Null if the member needs none. */
  get view(): RestartView | null {
    if (this.#failure !== null) return { why: this.#failure, failed: true };
    return this.#deps.member.isDue ? { why: this.#waitReason, failed: false } : null;
  }

  /** Restarts the member if it is due and allowed. Never rejects. @returns whether it tried */
  async restartIfDue(ctx: Ctx, observed: ObservedCluster): Promise<boolean> {
    const { local, lock, member } = this.#deps;
    if (this.#isHealthy(observed)) this.#failure = null;
    if (!member.isDue) return false;
    const limited = withDeadline(ctx, RESTART_MS);
    try {
      const step = planRestart(observed, local.memberId, await lock.busy(limited));
      return step.kind === 'wait' ? this.#wait(step.why) : await this.#restartWithLock(limited);
    } catch (reason) {
      return this.#wait(AppError.from(reason).message);
    } finally {
      // If this fails, the lease of the lock expires.
      await lock.release(withDeadline(ctx, HEALTHY_MS)).catch(() => undefined);
    }
  }

  #wait(why: string): false {
    this.#waitReason = why;
    return false;
  }

  async #restartWithLock(ctx: Ctx): Promise<boolean> {
    const { hostname, local, lock, members, pollMs = POLL_MS } = this.#deps;
    const busy = await lock.take(ctx, await hostname(ctx));
    if (busy !== null) return this.#wait(busy);
    for (;;) {
      // Check again: until this host had the lock, another host could still start a change.
      const step = planRestart(await this.#observe(ctx), local.memberId, null);
      if (step.kind === 'wait') return this.#wait(step.why);
      if (step.kind === 'restart') break;
      ctx.log.info(
        { to: memberName(step.to) },
        'making another etcd member the leader before restarting the one on this host',
      );
      await members.moveLeader(ctx, step.from.clientUrl, step.to.id);
      await sleep(pollMs, ctx.signal);
    }
    if (!lock.held)
      return this.#wait('etcd did not answer in time, so this host has to wait for the lock again');
    await this.#restart(ctx);
    return true;
  }

  async #restart(ctx: Ctx): Promise<void> {
    ctx.log.info('restarting the etcd member on this host');
    try {
      await this.#deps.member.restart(ctx);
      await this.#waitUntilHealthy(withDeadline(ctx, HEALTHY_MS));
      this.#failure = null;
    } catch (reason) {
      this.#failure = `the restart failed: ${AppError.from(reason).message}`;
      ctx.log.error({ err: reason }, 'the etcd member on this host does not work after its restart');
    }
  }

  /** Waits until this member is healthy. No other host may restart its member before that. */
  async #waitUntilHealthy(ctx: Ctx): Promise<void> {
    const isHealthy = async () => {
      const observed = await this.#observe(ctx).catch(() => null);
      return observed !== null && this.#isHealthy(observed);
    };
    if (!(await pollUntil(ctx, { everyMs: this.#deps.pollMs ?? POLL_MS }, isHealthy)))
      throw new AppError('deadline_exceeded', 'etcd serves requests, but does not follow the leader');
  }

  #isHealthy({ members }: ObservedCluster): boolean {
    return members.some((member) => member.id === this.#deps.local.memberId && hasCaughtUp(member));
  }

  async #observe(ctx: Ctx): Promise<ObservedCluster> {
    const { members, observation } = this.#deps;
    return observation.observe(ctx, await members.list(ctx));
  }
}

/** What a host whose member needs a restart does next. */
export type RestartStep =
  | { readonly kind: 'wait'; readonly why: string }
  | { readonly kind: 'hand over'; readonly from: MemberView; readonly to: MemberView }
  | { readonly kind: 'restart' };

/**
 * Decides whether the etcd member on this host may restart now.
 *
 * INVARIANTS
 * - One member restarts at a time, and never while the manager changes the members.
 * - All other voters must be healthy and have caught up with the leader: then they are a majority without
 *   this one. So if a member fails with a new image, the others keep the old one.
 * - If this member is the leader, another one becomes leader first.
 * - A single member restarts at once: waiting would not help anybody.
 *
 * @param ownId ID of the member on this host; null if unknown yet
 * @param busy what another host is doing that a restart would disturb; null if nothing
 */
export function planRestart(
  { alarms, members }: Pick<ObservedCluster, 'alarms' | 'members'>,
  ownId: string | null,
  busy: string | null,
): RestartStep {
  if (alarms.length > 0) return wait(`etcd reports the alarm ${alarms.join(', ')}`);
  if (busy !== null) return wait(busy);
  const mine = members.find(({ id }) => id === ownId);
  if (!mine) return wait('the ID of the etcd member on this host is not known yet');
  const learner = members.find((member) => member.learner);
  if (learner) return wait(`the new member on ${memberName(learner)} is not a voter yet`);
  const others = members.filter((member) => member !== mine);
  const silent = others.filter(({ unreachableMs }) => unreachableMs > 0);
  if (silent.length > 0)
    return wait(`no answer from ${memberNames(silent)} (all other members must answer first)`);
  const behind = others.filter((member) => !hasCaughtUp(member));
  if (behind.length > 0) return wait(`${memberNames(behind)} must catch up first`);
  const [nextLeader] = others.toSorted((one, other) => (one.lag ?? 0) - (other.lag ?? 0));
  return mine.leader && nextLeader ? { kind: 'hand over', from: mine, to: nextLeader } : { kind: 'restart' };
}

function wait(why: string): RestartStep {
  return { kind: 'wait', why };
}

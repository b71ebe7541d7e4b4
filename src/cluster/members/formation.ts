/**
 * Manages etcd on a host in a cluster. It reads the member list and applies it to this host every two
 * seconds, or less often while the cluster is healthy. With the manager lock, it also changes the list or
 * repairs a full etcd. It never does both at once, because a member does not answer during a defragmentation.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { type InterruptiblePause, sleep } from '../../lib/sleep.js';
import { keys } from '../state/keys.js';
import type { EtcdMaintenance, MemberList, Members } from '../state/members.js';
import { pauseUntilChange, type State } from '../state/state.js';
import { DatabaseUpkeep, hasNoSpace, isUpkeepHost } from '../database-upkeep.js';
import { LocalMember, type LocalMemberDeps } from './local-member.js';
import { manage, type ManagerDeps } from './manager.js';
import { createManagerLock } from './manager-lock.js';
import type { MemberContainer } from './member-container.js';
import { MemberRestart } from './member-restart.js';
import { createRestartLock } from './restart-lock.js';
import { type ConnectionDeps, voterUrlsOf, EtcdConnection, type Incarnation } from './etcd-connection.js';
import { Observation, type ObservationDeps, type ObservedCluster } from './observation.js';
import { planMembers } from './plan.js';
import { roleOf, reportOf, type FormationView } from './formation-view.js';

export interface FormationParts extends ConnectionDeps, LocalMemberDeps, ObservationDeps {
  readonly state: State;
  readonly members: Members & EtcdMaintenance;
  readonly member: MemberContainer;
  readonly graceMs: number;
}

const FAST_MS = 2000;
/**
 * The slow interval applies after the cluster has been healthy for this long. A changed record or a status
 * request ends it.
 */
const IDLE_AFTER_MS = 30_000;
const SLOW_MS = 30_000;
/** How long a status request waits for a new round. */
const REFRESH_MS = 1000;
const ROUND_TIMEOUT_MS = 60_000;
const SOON_MS = 100;
/** How often to check whether a recovery has created a newer etcd: first soon after the plugin starts. */
const SEARCH_MS = 5 * 60_000;
const FIRST_SEARCH = 3;
/** The only member has a majority even if the others have gone on without it, so it asks sooner. */
const ALONE_SEARCH_MS = 20_000;
/** A learner that has not caught up after this time is removed, and another host gets a member. */
const STALL_MS = 5 * 60_000;

/** Runs the rounds in which this host follows and manages the etcd members, until it is stopped. */
export class Formation {
  readonly local: LocalMember;
  /** Aborts when this host stops to take part in its cluster. */
  readonly stopped: AbortSignal;
  readonly #members: Members;
  readonly #connection: EtcdConnection;
  readonly #manager: ManagerDeps;
  readonly #databaseUpkeep: DatabaseUpkeep;
  readonly #memberRestart: MemberRestart;
  readonly #stopping = new AbortController();
  readonly #ended: Promise<void>;
  #seen: ObservedCluster | null = null;
  #problem: string | null = null;
  #rounds = 0;
  #searchedAt = -Infinity;
  /** The time of the last change or problem (monotonic clock). */
  #busyAt = performance.now();
  #roundEnded = Promise.withResolvers<undefined>();
  readonly #pause: InterruptiblePause;

  constructor(ctx: Ctx, parts: FormationParts) {
    const { graceMs, members, node, state } = parts;
    const local = (this.local = new LocalMember(parts));
    const lock = createManagerLock(node, state);
    const observation = new Observation(parts);
    this.#members = members;
    this.#connection = new EtcdConnection(parts);
    this.#manager = { members, lock, observation, graceMs, stallMs: STALL_MS, noticeMs: 3 * FAST_MS };
    this.#databaseUpkeep = new DatabaseUpkeep({
      members,
      graceMs,
      isMine: (caller, seen) =>
        isUpkeepHost(caller, lock, seen.members.find(({ leader }) => leader)?.id === local.memberId),
    });
    this.#memberRestart = new MemberRestart({
      members,
      hostname: parts.hostname,
      member: parts.member,
      local,
      observation,
      lock: createRestartLock(node, state),
    });
    const running = { ...ctx, signal: AbortSignal.any([ctx.signal, this.#stopping.signal]) };
    this.#pause = pauseUntilChange(running, state, [
      keys.peers,
      keys.duties,
      keys.allAlive,
      keys.allNodeSettings,
      keys.formation,
      keys.memberRestart,
      keys.manager,
    ]);
    this.stopped = running.signal;
    this.#ended = this.#run(running);
  }

  /** Resolves when this host no longer manages members or accepts new hosts. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#ended;
  }

  async #run(ctx: Ctx): Promise<void> {
    // recall() reads the ID of this host's etcd member from a file. If the file is damaged, the first round
    // reports it.
    await this.local.recall().catch(() => undefined);
    while (!ctx.signal.aborted) {
      const hasChanged = await this.#runRound(ctx);
      this.#roundEnded.resolve(undefined);
      this.#roundEnded = Promise.withResolvers();
      if (hasChanged || !this.#isStable()) this.#busyAt = performance.now();
      const isIdle = this.#isIdle();
      if (!isIdle) await sleep(hasChanged ? SOON_MS : FAST_MS, ctx.signal);
      if (await this.#pause.sleep(isIdle ? SLOW_MS : 0, ctx.signal)) this.#busyAt = performance.now();
    }
    await this.#manager.lock.release({ ...ctx, signal: AbortSignal.timeout(1000) }).catch(() => undefined);
  }

  #isIdle(): boolean {
    return performance.now() - this.#busyAt >= IDLE_AFTER_MS;
  }

  #isStable(): boolean {
    const seen = this.#seen;
    if (seen === null || this.#problem !== null || this.#memberRestart.view !== null) return false;
    const isHealthy = seen.members.every(({ learner, unreachableMs }) => !learner && unreachableMs === 0);
    return isHealthy && seen.alarms.length === 0 && planMembers(seen, this.#manager).kind === 'none';
  }

  async view(ctx: Ctx): Promise<FormationView> {
    if (this.#isIdle()) {
      this.#pause.request();
      await Promise.race([this.#roundEnded.promise, sleep(REFRESH_MS)]);
    }
    this.#busyAt = performance.now();
    const { alarms, members, voters } = this.#seen ?? { alarms: [], members: [], voters: 0 };
    const { node = null, doing = '' } = (await this.#manager.lock.read(ctx).catch(() => null)) ?? {};
    return {
      role: roleOf(this.local, members),
      voters,
      members: members.map(reportOf),
      // A full etcd cannot store the manager's record, so show the progress of this host's database upkeep
      // instead.
      doing: this.#databaseUpkeep.doing ?? (doing === '' ? null : doing),
      manager: node,
      problem: this.#problem,
      alarms,
      memberRestart: this.#memberRestart.view,
    };
  }

  /** Runs one round. Returns true if something has changed, so that the next round starts at once. */
  async #runRound(ctx: Ctx): Promise<boolean> {
    try {
      const hasChanged =
        (await this.#updateMembers(withDeadline(ctx, ROUND_TIMEOUT_MS))) ||
        (this.#seen !== null && (await this.#maintain(ctx, this.#seen)));
      this.#problem = null;
      return hasChanged;
    } catch (err) {
      const { message } = AppError.from(err);
      if (message !== this.#problem && !ctx.signal.aborted)
        ctx.log.warn({ err }, 'cannot manage the etcd members');
      this.#problem = message;
      return false;
    }
  }

  /** Has no deadline, because it takes long to defragment a large database. */
  async #maintain(ctx: Ctx, seen: ObservedCluster): Promise<boolean> {
    if (await this.#memberRestart.restartIfDue(ctx, seen)) return true;
    // Only one member may be unavailable at a time.
    return seen.restarting === null && this.#databaseUpkeep.repair(ctx, seen);
  }

  async #updateMembers(ctx: Ctx): Promise<boolean> {
    const { observation } = this.#manager;
    let list = await this.#list(ctx);
    const found = await this.#checkIncarnation(ctx);
    if (found.incarnation > this.#connection.incarnation) {
      // The endpoints include members of the old and the new etcd, so the list may be from the old one. Read
      // it again.
      await this.#connection.requireIncarnation(ctx, found.incarnation);
      list = await this.#list(ctx);
      await this.local.retireIfReplaced(ctx, list);
    }
    const endpoints = voterUrlsOf(list);
    if (endpoints) await this.#connection.follow(endpoints, found);
    // Even if this host cannot update its own member, it still manages the others.
    const failure = await this.local.follow(ctx, list).then(
      () => null,
      (reason: unknown) => AppError.from(reason),
    );
    const seen = (this.#seen = await observation.observe(ctx, list));
    this.#rounds += 1;
    if (seen.hasForeignMember || this.#isSearchDue(seen)) await this.#followRecovery(ctx);
    // A full etcd cannot store what the manager is about to do.
    if (hasNoSpace(seen)) return false;
    const hasChanged = await manage(ctx, this.#manager, seen);
    if (failure) throw failure;
    return hasChanged;
  }

  #isSearchDue({ hosts, members }: ObservedCluster): boolean {
    const sinceMs = performance.now() - this.#searchedAt;
    const isOnlyMember = members.length === 1 && this.local.memberId !== null;
    const mayBeOutdated = this.#rounds === 1 || hosts.some(({ alive }) => !alive);
    if (isOnlyMember && mayBeOutdated) return sinceMs >= ALONE_SEARCH_MS;
    return this.#rounds >= FIRST_SEARCH && sinceMs >= SEARCH_MS;
  }

  /**
   * Switches to a new etcd that a recovery has started on other hosts, which may have had no member before.
   */
  async #followRecovery(ctx: Ctx): Promise<void> {
    this.#searchedAt = performance.now();
    await this.#connection.requireIncarnation(ctx, this.#connection.incarnation + 1).catch((err: unknown) => {
      ctx.log.debug({ err }, 'no known host has a newer etcd of this cluster');
    });
  }

  /**
   * After a recovery, members of the old etcd may still form a majority. Then this switches to the new etcd,
   * and throws.
   */
  async #checkIncarnation(ctx: Ctx): Promise<Incarnation> {
    const found = await this.#connection.readIncarnation(ctx);
    const known = this.#connection.incarnation;
    if (found.incarnation >= known) return found;
    await this.#connection.requireIncarnation(ctx, known);
    throw new AppError(
      'conflict',
      'this host has reached an old etcd, which a recovery of the cluster has replaced. Wait: hosts that still run the old etcd switch ' +
        'to the new one automatically as soon as they reach it',
    );
  }

  async #list(ctx: Ctx): Promise<MemberList> {
    try {
      return await this.#members.list(ctx);
    } catch (reason) {
      this.#seen = null;
      this.#connection.search();
      throw reason;
    }
  }
}

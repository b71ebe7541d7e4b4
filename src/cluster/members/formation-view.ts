/** What a host reports about the etcd members, for `docker openebs status`. */
import type { LocalMember } from './local-member.js';
import type { MemberFailure } from './member-failure.js';
import type { RestartView } from './member-restart.js';
import type { MemberView } from './observation.js';

/** Returns the role of this host among the etcd members. */
export function roleOf({ memberId, lost }: LocalMember, members: readonly MemberView[]): MemberRole {
  if (lost) return 'lost';
  if (memberId === null) return 'spare';
  return members.some(({ id, learner }) => learner && id === memberId) ? 'learner' : 'voter';
}

/** One etcd member, as `docker openebs status` shows it. */
export interface MemberReport {
  readonly id: string;
  readonly peerUrl: string;
  readonly leader: boolean;
  /** Number of log entries that the member is missing compared with the leader; null if unknown. */
  readonly lag: number | null;
  readonly node: string | null;
  readonly role: 'learner' | 'voter';
  /** It answers and follows the leader. */
  readonly healthy: boolean;
  /** Why an unhealthy member does not count as down yet; otherwise null. */
  readonly coming: StartingState | null;
  /** Why the member cannot run, as its host reports; null if the host knows no reason. */
  readonly failure: MemberFailure | null;
  readonly unreachableSeconds: number | null;
  readonly dbBytes: number | null;
  readonly version: string;
}

/** Describes a member for users. */
export function reportOf(member: MemberView): MemberReport {
  const { host, id, lag, leader, learner, peerUrl, status, unreachableMs } = member;
  return {
    id,
    peerUrl,
    leader,
    lag,
    node: host?.node ?? null,
    role: learner ? 'learner' : 'voter',
    healthy: unreachableMs === 0,
    coming: startingStateOf(member),
    failure: failureOf(member),
    unreachableSeconds: unreachableMs === 0 ? null : Math.floor(unreachableMs / 1000),
    dbBytes: status?.dbBytes ?? null,
    version: status?.version ?? '',
  };
}

/** The report of a host that is unavailable is outdated. */
function failureOf({ host, id }: MemberView): MemberFailure | null {
  return host?.alive === true && host.member === id ? host.failure : null;
}

/**
 * A member counts as down if it has not answered for this long. That is longer than the interval between two
 * observations.
 */
const DOWN_AFTER_MS = 2500;

/**
 * The first check may come before the member has started, so a single failed check does not mean that it is
 * down.
 */
function startingStateOf({ started, unreachableMs, wasHealthy }: MemberView): StartingState | null {
  if (wasHealthy) return null;
  if (!started) return 'not started';
  return unreachableMs < DOWN_AFTER_MS ? 'unseen' : null;
}

/** What this host knows about the etcd members, and what the plugin does about them. */
export interface FormationView {
  /**
   * `voter`, `learner`: this host runs an etcd member. `spare`: it could run one. `lost`: the data of its
   * member is missing or unusable. `alone`: no other host can join this one.
   */
  readonly role: MemberRole;
  /** Wanted number of voters. There are fewer if there are not enough hosts. */
  readonly voters: number;
  /** The members of etcd. The list is empty while etcd does not answer. */
  readonly members: readonly MemberReport[];
  /** What the plugin does about the members, or what it waits for; null if there is nothing to do. */
  readonly doing: string | null;
  readonly manager: string | null;
  /** Why this host could not manage the etcd members at its last attempt; null after the next success. */
  readonly problem: string | null;
  /** Active alarms of etcd: `NOSPACE` (its database is full), `CORRUPT` (its data is corrupt). */
  readonly alarms: readonly string[];
  /** State of a restart for a new plugin version or certificate authority; null if the member needs none. */
  readonly memberRestart: RestartView | null;
}

/** The part of a host in etcd. `FormationView.role` explains the values. */
export type MemberRole = 'alone' | 'voter' | 'learner' | 'spare' | 'lost';

/**
 * Why a member that does not answer is not reported as down yet. `unseen`: this host started to check the
 * member a moment ago, and has got no answer yet.
 */
export type StartingState = 'not started' | 'unseen';

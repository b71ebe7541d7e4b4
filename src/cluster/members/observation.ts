/**
 * Collects the state of all members and hosts, and how long it has lasted while this process could observe
 * it.
 */
import type { Ctx } from '../../context.js';
import type { Codec } from '../state/codec.js';
import { keys } from '../state/keys.js';
import type { EtcdMaintenance, Member, MemberList, Members, MemberStatus } from '../state/members.js';
import { records } from '../state/records.js';
import { type Entry, readTogether, type State } from '../state/state.js';
import type { MemberFailure } from './member-failure.js';

export interface ObservationDeps {
  readonly state: State;
  readonly members: Members & EtcdMaintenance;
  /** How long the node has had no heartbeat; 0 if it is alive, null if unknown. */
  readonly unavailableMs: (node: string) => number | null;
  readonly now?: () => number;
}

/** What this host knows about the etcd of its cluster. */
export interface ObservedCluster {
  readonly members: readonly MemberView[];
  readonly hosts: readonly ObservedHost[];
  readonly voters: number;
  /** `NOSPACE`, `CORRUPT`. */
  readonly alarms: readonly string[];
  /** Name of the host that is restarting its member; null if none is. */
  readonly restarting: string | null;
  /** A member of another etcd cluster answers at an address in the member list. */
  readonly hasForeignMember: boolean;
}

/** One etcd member, as this host sees it. */
export interface MemberView extends Progress {
  readonly id: string;
  readonly peerUrl: string;
  /** Where the member serves clients; empty until its first start. */
  readonly clientUrl: string;
  readonly learner: boolean;
  /** What the member says about itself; null while it does not answer. */
  readonly status: MemberStatus | null;
  /** The host that runs the member; null if no host of the cluster has it. */
  readonly host: ObservedHost | null;
  readonly started: boolean;
  /** 0 while it answers and follows a leader. At least 1 otherwise, also at the first check that fails. */
  readonly unreachableMs: number;
  /** Whether this process has ever seen the member healthy. */
  readonly wasHealthy: boolean;
  /** Time since it was first seen as a learner. */
  readonly learnerMs: number;
}

/** How far a member has followed the leader. */
interface Progress {
  /** Number of log entries that the member is missing compared with the leader; null if unknown. */
  readonly lag: number | null;
  /** Log entries of the leader; 0 if unknown. */
  readonly log: number;
  readonly leader: boolean;
}

/** One host of the cluster, as this host sees it. */
export interface ObservedHost {
  readonly node: string;
  readonly name: string;
  readonly peerUrl: string;
  /** ID of the member that this host has, even if its data is lost. */
  readonly member: string | null;
  /** The data of that member is missing or unusable. */
  readonly lost: boolean;
  /** Why that member cannot run; null if the host knows no reason. */
  readonly failure: MemberFailure | null;
  readonly alive: boolean;
  readonly unavailableMs: number;
  /** It is leaving or drained, so it must not run a member. */
  readonly unwanted: boolean;
  /** A new member has just failed on it. */
  readonly hasFailedRecently: boolean;
  /** ID of the member that the manager has assigned to this host. */
  readonly duty: string | null;
}

const DEFAULT_VOTERS = 3;
/** How long the manager waits after a new member has failed on a host, before it adds another one there. */
const PAUSE_MS = 60_000;
/**
 * While a member has a problem, observations are at most this far apart. A longer pause means that etcd had
 * no majority, or that this host was cut off or paused.
 */
const LONGEST_ROUND_MS = 15_000;
/**
 * A longer pause is counted as this much time. It is not 0, so that a very slow host still replaces a dead
 * member.
 */
const COUNTED_PAUSE_MS = 2000;

/** Observes members and hosts, and remembers between two observations when each state began. */
export class Observation {
  readonly #deps: Required<ObservationDeps>;
  readonly #unreachableSince = new Map<string, number>();
  readonly #seen = new Set<string>();
  readonly #learnerSince = new Map<string, number>();
  readonly #pausedUntil = new Map<string, number>();
  #observedAt = -Infinity;
  #observedMs = 0;

  constructor(deps: ObservationDeps) {
    this.#deps = { now: () => performance.now(), ...deps };
  }

  pauseHost(node: string): void {
    this.#pausedUntil.set(node, this.#deps.now() + PAUSE_MS);
  }

  async observe(ctx: Ctx, { clusterId, members }: MemberList): Promise<ObservedCluster> {
    const { state } = this.#deps;
    const [answers, found, alarms] = await Promise.all([
      Promise.all(members.map((member) => this.#ask(ctx, member))),
      readTogether(ctx, state, [
        ...[keys.peers, keys.duties, keys.allNodeSettings].map((prefix) => ({ prefix })),
        ...[keys.formation, keys.memberRestart].map((key) => ({ key })),
      ]),
      this.#deps.members.alarms(ctx),
    ]);
    const all = found.flat();
    const [formation, memberRestart] = [keys.formation, keys.memberRestart].map((key) =>
      all.find((one) => one.key === key),
    );
    const hosts = this.viewHosts(
      all.filter(({ key }) => key.startsWith(keys.peers)),
      all,
      all,
    );
    return {
      members: this.viewMembers(members, answers, hosts),
      hosts,
      voters: (formation && records.formation.decodeOrNull(formation)?.voters) ?? DEFAULT_VOTERS,
      alarms: [...new Set(alarms.map(({ kind }) => kind))],
      restarting: (memberRestart && records.memberRestart.decodeOrNull(memberRestart)?.hostname) ?? null,
      hasForeignMember: answers.some((answer) => answer !== null && answer.clusterId !== clusterId),
    };
  }

  async #ask(ctx: Ctx, { clientUrls: [url] }: Member): Promise<MemberStatus | null> {
    return url === undefined ? null : this.#deps.members.status(ctx, url).catch(() => null);
  }

  /**
   * Returns the total time for which this host has observed the members. It excludes most of a long pause: a
   * pause says nothing about a member, and the first check after an outage often fails even for a healthy
   * one.
   */
  #advanceClock(): number {
    const now = this.#deps.now();
    const passedMs = now - this.#observedAt;
    this.#observedAt = now;
    this.#observedMs += passedMs > LONGEST_ROUND_MS ? COUNTED_PAUSE_MS : passedMs;
    return this.#observedMs;
  }

  viewMembers(
    members: readonly Member[],
    answers: readonly (MemberStatus | null)[],
    hosts: readonly ObservedHost[],
  ): MemberView[] {
    const now = this.#advanceClock();
    // The address may belong to another member now.
    const statuses = members.map(({ id }, index) => (answers[index]?.id === id ? answers[index] : null));
    const leader = statuses.find((status) => status !== null && status.id === status.leader);
    for (const known of [this.#unreachableSince, this.#learnerSince, this.#seen])
      for (const id of known.keys()) if (!members.some((member) => member.id === id)) known.delete(id);
    return members.map(({ id, name, learner, peerUrls, clientUrls }, index) => {
      const status = statuses[index] ?? null;
      const isHealthy = status !== null && status.leader !== null;
      if (isHealthy) this.#seen.add(id);
      const unreachableMs = durationMs(this.#unreachableSince, id, !isHealthy, now);
      const peerUrl = peerUrls[0] ?? '';
      return {
        id,
        peerUrl,
        learner,
        status,
        clientUrl: clientUrls[0] ?? '',
        host: findHost(hosts, { id, peerUrl }),
        started: name !== '',
        unreachableMs: isHealthy ? 0 : Math.max(1, unreachableMs),
        wasHealthy: this.#seen.has(id),
        ...progressOf(status, leader ?? null),
        learnerMs: durationMs(this.#learnerSince, id, learner, now),
      };
    });
  }

  viewHosts(peers: readonly Entry[], duties: readonly Entry[], settings: readonly Entry[]): ObservedHost[] {
    const now = this.#deps.now();
    return records.peer.decodeAll(peers).map((peer) => {
      const { node, hostname, peerUrl, member, lost, leaving, failure = null } = peer;
      // Until this host has read from etcd which nodes are alive, all count as alive.
      const unavailableMs = this.#deps.unavailableMs(node) ?? 0;
      const isDrained = read(records.nodeSettings, settings, keys.nodeSettings(node))?.drained === true;
      return {
        node,
        peerUrl,
        lost,
        unavailableMs,
        member,
        failure,
        name: hostname === '' ? node : hostname,
        alive: unavailableMs === 0,
        unwanted: leaving || isDrained,
        hasFailedRecently: (this.#pausedUntil.get(node) ?? 0) > now,
        duty: read(records.duty, duties, keys.duty(node))?.member ?? null,
      };
    });
  }
}

function progressOf(status: MemberStatus | null, leader: MemberStatus | null): Progress {
  return {
    lag: status && leader && Math.max(0, leader.appliedIndex - status.appliedIndex),
    log: leader?.appliedIndex ?? 0,
    leader: leader !== null && leader === status,
  };
}

function read<T>(codec: Codec<T>, entries: readonly Entry[], key: string): T | null {
  const entry = entries.find((one) => one.key === key);
  return entry === undefined ? null : codec.decodeOrNull(entry);
}

/**
 * Finds the host of a member. Compares IDs if no host has the address: after a change of address, etcd knows
 * the new one before the host's record.
 */
export function findHost(
  hosts: readonly ObservedHost[],
  { id, peerUrl }: { readonly id: string; readonly peerUrl: string },
): ObservedHost | null {
  const there = hosts.filter((host) => host.peerUrl === peerUrl);
  // A new host can have the address of a lost one that is still recorded.
  return there.find(({ alive }) => alive) ?? there[0] ?? hosts.find(({ member }) => member === id) ?? null;
}

/** Returns how long a state has lasted. @param since when it began, by ID */
function durationMs(since: Map<string, number>, id: string, isOn: boolean, now: number): number {
  if (isOn) since.set(id, since.get(id) ?? now);
  else since.delete(id);
  return now - (since.get(id) ?? now);
}

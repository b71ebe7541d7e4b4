/**
 * Decides the next change of the etcd members: one step, from the wanted state and the last observation.
 *
 * INVARIANTS
 * - Each step changes one member, based on a fresh list from a majority. Without a majority nothing changes:
 *   if it is lost for good, a person must run `docker openebs cluster recover`.
 * - A new member is a learner until it has caught up. Until then nothing depends on it.
 * - A dead voter is removed before another one replaces it. Otherwise, with one of three voters dead, the two
 *   others would be no majority after a fourth one is added. A dead voter stays if neither a spare host nor
 *   its own host can get a new member. Exceptions: its host has to leave, or etcd tolerates more failures
 *   after the removal of all dead voters.
 * - A healthy voter that has to leave is replaced first and removed afterwards. If it is the leader, another
 *   voter becomes leader first.
 * - The number of voters is odd, except between two steps: two voters are worse than one.
 * - A host that is unavailable for less than the grace time causes no change.
 * - A member whose data is missing or unusable counts as dead at once, and its ID is never used again. So
 *   does a member that does not answer, if its host was removed from the cluster.
 * - Nothing changes while a member restarts, because it does not answer for a moment.
 *
 * Source of etcd's rules behind these invariants: its documentation of runtime reconfiguration, and
 * mayAddMember/mayRemoveMember in its server.go.
 */
import type { ObservedHost, MemberView, ObservedCluster } from './observation.js';

/** Names the host of a member, for messages. */
export function memberName({ host, peerUrl }: MemberView): string {
  return host ? `host ${host.name}` : `the removed host at ${URL.parse(peerUrl)?.hostname ?? peerUrl}`;
}

/** Names the hosts of several members, for messages. */
export function memberNames(members: readonly MemberView[]): string {
  return members.map(memberName).join(', ');
}

export interface PlanLimits {
  /** A voter that is unreachable for this time counts as dead. */
  readonly graceMs: number;
  /** Time limit for a learner to start and catch up. */
  readonly stallMs: number;
}

/** One change of the etcd members, or the reason to wait. */
export type MemberStep = { readonly why: string } & (
  | { readonly kind: 'none' }
  | { readonly kind: 'add'; readonly host: ObservedHost }
  /** Tells a host to start the member that was added for it. */
  | { readonly kind: 'assign'; readonly member: MemberView; readonly host: ObservedHost }
  | { readonly kind: 'promote' | 'remove'; readonly member: MemberView }
  | { readonly kind: 'hand over'; readonly from: MemberView; readonly to: MemberView }
);

/** An empty reason means that nothing has to change. */
const nothingToDo: MemberStep = { kind: 'none', why: '' };

/** Decides the next step. It has no side effects. */
export function planMembers(cluster: ObservedCluster, limits: PlanLimits): MemberStep {
  if (cluster.alarms.includes('CORRUPT'))
    return wait(
      'etcd reports corrupt data (alarm CORRUPT): the plugin changes no members until the alarm is cleared',
    );
  if (cluster.restarting !== null) return wait(describeRestart(cluster.restarting));
  const learner = cluster.members.find((member) => member.learner);
  if (learner) return planLearner(learner, limits);
  const analysis = analyze(cluster, limits);
  return planDead(analysis) ?? planSize(cluster, analysis);
}

/** The voters and the hosts without a member, sorted by what the plan can do with them. */
interface Analysis {
  readonly voters: readonly MemberView[];
  /**
   * First the voters that can never return, then those that have been unreachable for longer than the grace
   * time.
   */
  readonly dead: readonly MemberView[];
  /** All voters that do not answer now, including the dead ones. */
  readonly unhealthy: readonly MemberView[];
  /** Voters to remove, because their host is unwanted or unknown. */
  readonly leaving: readonly MemberView[];
  /** Hosts that can run a new member now. */
  readonly spares: readonly ObservedHost[];
  /** Hosts that have no member and cannot run one now, but may be able to soon. */
  readonly expected: readonly ObservedHost[];
}

function analyze({ hosts, members: voters }: ObservedCluster, { graceMs }: PlanLimits): Analysis {
  const taken = new Set(voters.map(({ host }) => host));
  const free = hosts.filter((host) => !taken.has(host) && !host.unwanted);
  return {
    voters,
    dead: [
      ...voters.filter(isGone),
      ...voters.filter((member) => !isGone(member) && member.unreachableMs >= graceMs),
    ],
    unhealthy: voters.filter((member) => member.unreachableMs > 0 || isLost(member)),
    leaving: voters.filter(({ host }) => host?.unwanted ?? true),
    // A host must move the data of a former member aside before it can run a new one.
    spares: free.filter((host) => host.alive && host.member === null && !host.hasFailedRecently),
    expected: free.filter((host) =>
      host.alive ? host.hasFailedRecently || host.member !== null : host.unavailableMs < graceMs,
    ),
  };
}

function isGone(member: MemberView): boolean {
  return isLost(member) || (member.host === null && member.unreachableMs > 0);
}

function isLost({ host, id }: MemberView): boolean {
  return host?.lost === true && host.member === id;
}

/** True for a host whose member has lost its data, and for a new host that has the address of a lost one. */
function canGetNewMember(host: ObservedHost | null): boolean {
  return host !== null && !host.unwanted && (host.lost || (host.alive && host.member === null));
}

function planLearner(learner: MemberView, { stallMs }: PlanLimits): MemberStep {
  const { host } = learner;
  const name = memberName(learner);
  const remove = (reason: string): MemberStep => ({
    kind: 'remove',
    member: learner,
    why: `removing the new member on ${name}: ${reason}`,
  });
  if (!host || host.unwanted) return remove(UNWANTED);
  if (isLost(learner)) return remove(UNUSABLE);
  if (host.duty !== learner.id && !learner.started)
    return { kind: 'assign', member: learner, host, why: `starting an etcd member on ${name}` };
  if (hasCaughtUp(learner))
    return { kind: 'promote', member: learner, why: `making the new member on ${name} a voter` };
  if (learner.learnerMs >= stallMs)
    return remove(`it has not caught up within ${String(Math.round(stallMs / 1000))} s`);
  return wait(`the new member on ${name} is ${learner.started ? 'catching up' : 'starting'}`);
}

const UNWANTED = 'the host is drained, leaving or unknown';
const UNUSABLE = 'its data is missing or unusable';

/** Checks whether a member answers and has nearly all of the leader's log. */
export function hasCaughtUp({ started, unreachableMs, lag, log }: MemberView): boolean {
  return (
    started && unreachableMs === 0 && lag !== null && lag <= Math.min(MAX_LAG_ENTRIES, log * MAX_LAG_SHARE)
  );
}

/**
 * etcd promotes a learner with 90 % of the log. The plugin also requires that at most `MAX_LAG_ENTRIES`
 * entries are missing.
 */
const MAX_LAG_SHARE = 0.1;
const MAX_LAG_ENTRIES = 500;

function planDead({ dead, leaving, spares, unhealthy, voters }: Analysis): MemberStep | null {
  const [worst] = dead;
  if (!worst) {
    if (unhealthy.length === 0) return null;
    return wait(
      `no answer from ${memberNames(unhealthy)}: replacing the member after MEMBER_GRACE (a setting, default 5 min), if there is a spare host`,
    );
  }
  const name = memberName(worst);
  const hasReplacement = spares.length > 0 || canGetNewMember(worst.host);
  // With two of five voters dead, etcd tolerates no further failure. After the dead ones are removed, it
  // tolerates one.
  const isSafer = Math.floor((voters.length - dead.length) / 2) < Math.floor(voters.length / 2);
  if (!hasReplacement && !isSafer && !leaving.includes(worst))
    return wait(`the member on ${name} is down, and no spare host can replace it`);
  const alive = voters.length - unhealthy.length;
  if (alive < Math.floor(voters.length / 2) + 1)
    return wait(`the member on ${name} is down, and too few other members answer to remove it`);
  const why = `removing the member on ${name}: ${isLost(worst) ? UNUSABLE : 'it is down'}`;
  return { kind: 'remove', member: worst, why };
}

function planSize({ voters: wanted }: ObservedCluster, analysis: Analysis): MemberStep {
  const { leaving, spares, voters } = analysis;
  const staying = voters.length - leaving.length;
  const target = oddUpTo(Math.min(wanted, staying + spares.length));
  if (voters.length < target || (leaving.length > 0 && spares.length > 0 && voters.length === target))
    return planAddition(analysis, target);
  if (voters.length > target) return planRemoval(analysis, target);
  return nothingToDo;
}

function planAddition({ spares, voters }: Analysis, target: number): MemberStep {
  const [host] = spares.toSorted((one, other) => one.node.localeCompare(other.node));
  if (!host) return nothingToDo;
  const why = `adding a member on host ${host.name} (now ${String(voters.length)} of ${String(target)} voters)`;
  return { kind: 'add', host, why };
}

function planRemoval({ expected, leaving, voters }: Analysis, target: number): MemberStep {
  const count = String(voters.length);
  if (leaving.length === 0 && expected.length > 0) {
    const names = expected.map(({ name }) => `host ${name}`).join(', ');
    return wait(`waiting for ${names} before changing the number of voters (now ${count})`);
  }
  const candidates = leaving.length > 0 ? leaving : voters;
  const removed = candidates.find(({ leader }) => !leader) ?? candidates[0];
  if (!removed || voters.length <= 1) return nothingToDo;
  const reason = leaving.includes(removed)
    ? UNWANTED
    : `there are ${count} voters, but ${String(target)} are enough`;
  const why = `removing the member on ${memberName(removed)}: ${reason}`;
  const to = removed.leader && voters.find((member) => member !== removed && !leaving.includes(member));
  if (to)
    return {
      kind: 'hand over',
      from: removed,
      to,
      why: `making ${memberName(to)} the etcd leader before ${why}`,
    };
  return { kind: 'remove', member: removed, why };
}

function oddUpTo(count: number): number {
  return Math.max(1, count % 2 === 1 ? count : count - 1);
}

/** Says that a host restarts its member, as a reason to wait. */
export function describeRestart(name: string): string {
  return `host ${name} is restarting its etcd member for a new plugin version or certificate authority`;
}

function wait(why: string): MemberStep {
  return { kind: 'none', why };
}

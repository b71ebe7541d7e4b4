/** A healthy host, its healthy member, and their cluster, as the plugin observes them. */
import type { ObservedHost, MemberView, ObservedCluster } from '../../src/cluster/members/observation.js';
import type { MemberStatus } from '../../src/cluster/state/members.js';

export const peerUrlOf = (node: string) => `https://${node}:23791`;

export function viewHost(node: string, more: Partial<ObservedHost> = {}): ObservedHost {
  return {
    node,
    name: node,
    peerUrl: peerUrlOf(node),
    alive: true,
    unavailableMs: 0,
    member: null,
    lost: false,
    failure: null,
    unwanted: false,
    hasFailedRecently: false,
    duty: null,
    ...more,
  };
}

/** Without another ID, the member has the name of its host. */
export function viewMember(node: string, more: Partial<MemberView> = {}): MemberView {
  return {
    id: node,
    peerUrl: peerUrlOf(node),
    clientUrl: `https://${node}:23790`,
    host: viewHost(node),
    learner: false,
    started: true,
    unreachableMs: 0,
    wasHealthy: true,
    status: null,
    lag: 0,
    log: 10_000,
    leader: false,
    learnerMs: 0,
    ...more,
  };
}

export function viewStatus(id: string, dbBytes = 1, dbBytesInUse = 1): MemberStatus {
  return {
    id,
    clusterId: '1',
    version: '3.5.16',
    leader: '1',
    appliedIndex: 7,
    learner: false,
    dbBytes,
    dbBytesInUse,
  };
}

export function viewCluster(
  members: readonly MemberView[],
  more: Partial<ObservedCluster> = {},
): ObservedCluster {
  return { members, hosts: [], voters: 3, alarms: [], restarting: null, hasForeignMember: false, ...more };
}

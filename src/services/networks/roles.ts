/** Decides which nodes of the plugin's Swarm are managers, and which go. A pure function. */
import type { ManagedNode, SwarmRole } from '../../docker/swarm-control.js';

/** Has the ID of the host; is empty while that leaves. The plugin leaves nodes without it to the user. */
export const HOST_LABEL = 'openebs.node';

export interface ClusterHost {
  readonly id: string;
  readonly address: string;
  readonly runsEtcd: boolean;
}

export type RoleStep =
  | { readonly kind: 'label'; readonly id: string; readonly host: string }
  | { readonly kind: 'role'; readonly id: string; readonly role: SwarmRole }
  | { readonly kind: 'remove'; readonly id: string };

/**
 * Returns the next change; null if there is none to make now. The hosts of etcd become the managers, so that
 * the Swarm works whenever the cluster does.
 */
export function nextRoleStep(nodes: readonly ManagedNode[], hosts: readonly ClusterHost[]): RoleStep | null {
  for (const { address, id, isReady, labels } of nodes) {
    const host = hosts.find((one) => one.address === address);
    if (host && isReady && !(HOST_LABEL in labels)) return { kind: 'label', id, host: host.id };
  }
  const hostOf = (node: ManagedNode) => hosts.find(({ id }) => id === node.labels[HOST_LABEL]);
  const ours = nodes.filter(({ labels }) => HOST_LABEL in labels);
  // A host that has joined again has a new node.
  const isReplaced = (node: ManagedNode) =>
    !node.isReady && ours.some((one) => one.isReady && hostOf(one) === hostOf(node));
  const members = ours.filter((node) => hostOf(node) !== undefined && !isReplaced(node));
  const wanted = chooseManagers(members, (node) => hostOf(node)?.runsEtcd === true);
  const votes = ({ vote }: ManagedNode) => vote === 'leader' || vote === 'reachable';
  const extra = ours.filter(
    (node) => node.role === 'manager' && node.vote !== null && !wanted.includes(node),
  );
  // A lost manager goes first: with it, a new one would raise the majority.
  const lost = extra.find(({ vote }) => vote === 'unreachable');
  if (lost) return { kind: 'role', id: lost.id, role: 'worker' };
  const promoted = wanted.find(({ isReady, role }) => isReady && role === 'worker');
  if (promoted) return { kind: 'role', id: promoted.id, role: 'manager' };
  const [demoted] = extra;
  if (demoted && wanted.length > 0 && wanted.every(votes))
    return { kind: 'role', id: demoted.id, role: 'worker' };
  const gone = ours.find((node) => !members.includes(node) && node.vote === null);
  return gone ? { kind: 'remove', id: gone.id } : null;
}

function chooseManagers(
  members: readonly ManagedNode[],
  runsEtcd: (node: ManagedNode) => boolean,
): ManagedNode[] {
  const count = members.length < 3 ? 1 : members.filter(runsEtcd).length < 5 ? 3 : 5;
  // A worker that is down cannot become a manager.
  const canVote = ({ isReady, role }: ManagedNode) => isReady || role === 'manager';
  const rankOf = (node: ManagedNode) =>
    4 * Number(runsEtcd(node) && canVote(node)) + 2 * Number(node.isReady) + Number(node.role === 'manager');
  return members
    .toSorted((one, other) => rankOf(other) - rankOf(one) || one.id.localeCompare(other.id))
    .slice(0, count);
}

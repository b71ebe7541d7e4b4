/**
 * A failover needs a transaction, and so a majority of etcd without the host of the project. No record stores
 * this problem: there it would outlast the return of a host.
 */
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { FailoverDeps } from '../deps.js';

type QuorumDeps = Pick<FailoverDeps, 'etcdHosts' | 'liveness' | 'records'>;

/** Returns the names of the unavailable hosts that run etcd, other than this node. */
export function lostEtcdHosts({ etcdHosts, liveness, records }: QuorumDeps, node: string): string[] {
  return etcdHosts()
    .filter((one) => one !== node && isUnavailable(liveness, one))
    .map((one) => records.nodeName(one));
}

/** Returns nothing if etcd would keep its majority without this node. */
export function quorumProblems(deps: QuorumDeps, node: string): string[] {
  const [hosts, lost] = [deps.etcdHosts(), lostEtcdHosts(deps, node)];
  if (!hosts.includes(node) || hosts.length - lost.length - 1 > hosts.length / 2) return [];
  const remedy =
    hosts.length < 3
      ? 'the cluster needs three hosts that run a member of etcd'
      : `bring host ${lost.join(' or ')} back`;
  return [`etcd would stop together with host ${deps.records.nodeName(node)}: ${remedy}`];
}

/**
 * Queries etcd and Ceph for the metrics. Only a scrape triggers a query, and the scrape succeeds even if they
 * are down.
 */
import { type ClusterView, createClusterView } from '../../admin/cluster-view.js';
import type { Ctx } from '../../context.js';
import { reuseFor } from '../../lib/shared-calls.js';
import { sleep } from '../../lib/sleep.js';
import type { ClusterFacts } from '../../registrator/cluster-metrics.js';
import type { BackgroundParts } from './parts.js';
import type { Host } from '../host.js';
import type { ClusterState } from '../cluster-state.js';
import type { Clustering } from './clustering.js';

/** Prometheus waits 10 s by default. */
const WAIT_MS = 4000;
const ETCD_REUSE_MS = 5000;
/** Each check of a pool runs four programs. */
const CEPH_REUSE_MS = 30_000;

/** The source of the metrics about the cluster, and of `docker openebs status`. */
export function clusterViewOf(host: Host, cluster: ClusterState, clustering?: Clustering): ClusterView {
  return createClusterView({
    ...cluster,
    node: host.identity.node,
    etcd: host.shared.location,
    formation: clustering?.view ?? null,
  });
}

/** Returns the function that a scrape calls. */
export function createClusterProbe(
  ctx: Ctx,
  parts: BackgroundParts,
  clustering: Clustering,
): () => Promise<ClusterFacts> {
  const { cephPools, records, volumes } = parts.core;
  const view = clusterViewOf(parts.host, parts.cluster, clustering);
  const askCluster = latestAnswer(ctx, ETCD_REUSE_MS, () => view.cluster(ctx));
  const askNodes = latestAnswer(ctx, ETCD_REUSE_MS, () => view.nodes(ctx));
  const askCeph = latestAnswer(ctx, CEPH_REUSE_MS, () => cephPools.checkAllHere());
  return async () => {
    const [cluster, nodes, ceph] = await Promise.all([askCluster(), askNodes(), askCeph()]);
    const known = nodes?.nodes.filter(({ state }) => state !== 'unknown') ?? [];
    return {
      isStateUsable: cluster?.etcd.usable,
      members: cluster?.formation?.members ?? [],
      hosts: Object.fromEntries(
        known.map(({ id, state, isStopped }) => [
          records.nodeName(id),
          state === 'alive' && isStopped !== true,
        ]),
      ),
      volumes: Object.fromEntries(
        volumes.inspectAll().map(({ name, status }) => [name, status.state ?? 'unknown']),
      ),
      ceph: ceph ?? {},
    };
  };
}

/**
 * Returns a function that waits only briefly for `ask`. After a timeout it returns the previous answer, and
 * the next call gets the late one.
 */
function latestAnswer<T>({ log }: Ctx, reuseMs: number, ask: () => Promise<T>): () => Promise<T | undefined> {
  let latest: T | undefined;
  const refresh = reuseFor(reuseMs, async () => {
    latest = await ask().catch((err: unknown) => {
      log.warn({ err }, 'cannot collect some metrics of the cluster');
      return undefined;
    });
  });
  return async () => {
    await Promise.race([refresh(), sleep(WAIT_MS)]);
    return latest;
  };
}

/**
 * The metrics about the whole cluster. Each host reports them, so that alerts still fire when one host is
 * down.
 */
import type { MemberReport } from '../cluster/members/formation-view.js';
import type { CephHealth } from '../dataplane/pools/ceph/client/health.js';
import type { VolumeState } from '../volumes/requests/volume-service.js';
import { mapped, type MetricGroup } from './metric-group.js';

/** The cluster as this host sees it. All keys are names. */
export interface ClusterFacts {
  /** Undefined until the first check has ended. */
  readonly isStateUsable: boolean | undefined;
  /** The members of the plugin's own etcd. */
  readonly members: readonly Pick<MemberReport, 'role' | 'healthy'>[];
  /** Whether the plugin runs on each host. Empty while etcd does not answer. */
  readonly hosts: Readonly<Record<string, boolean>>;
  readonly volumes: Readonly<Record<string, VolumeState>>;
  readonly ceph: Readonly<Record<string, CephHealth>>;
}

/** Describes the metrics of volume states, hosts, etcd and Ceph. */
export const clusterGroups: readonly MetricGroup<{ readonly cluster?: ClusterFacts }>[] = [
  {
    prefix: 'openebs_volume_',
    label: 'volume',
    metrics: {
      available:
        "0 if the volume is unavailable, lost or unreadable. Each host reports all volumes; without etcd, it leaves out other hosts' volumes.",
      full: '1 if nothing more can be written, because the volume or its pool is full.',
      unhealthy: '1 if a host reports another problem of the volume. `docker openebs status` names it.',
    },
    read: ({ cluster }) =>
      mapped(cluster?.volumes, (state) => {
        if (state === 'unknown') return {};
        const available = !['unavailable', 'lost', 'unreadable'].includes(state);
        return { available, full: state === 'full', unhealthy: state === 'unhealthy' };
      }),
  },
  {
    prefix: 'openebs_host_',
    label: 'host',
    metrics: {
      available: '1 if the plugin runs on the host. Each host reports all hosts while etcd answers.',
    },
    read: ({ cluster }) => mapped(cluster?.hosts, (available) => ({ available })),
  },
  {
    prefix: 'openebs_etcd_',
    metrics: {
      available:
        '1 if this host can read from etcd, which needs a quorum. With CLUSTER=none: from its file of records.',
      voters: "Voting members of the plugin's own etcd, in a cluster. Absent while etcd does not answer.",
      healthy_voters: 'Voting members that answer. A quorum is more than half of the voters.',
    },
    read: ({ cluster }) => {
      const available = cluster?.isStateUsable;
      const voters = cluster?.members.filter(({ role }) => role === 'voter') ?? [];
      if (available !== true || voters.length === 0) return { all: { available } };
      const healthy = voters.filter((voter) => voter.healthy);
      return { all: { available, voters: voters.length, healthy_voters: healthy.length } };
    },
  },
  {
    prefix: 'openebs_ceph_pool_',
    label: 'pool',
    metrics: {
      healthy:
        '0 if the Ceph pool is unreachable, slow, full or unusable for this host. `docker openebs status` says why.',
      size_bytes: 'Size of the Ceph pool, within its quota. Absent while Ceph does not answer.',
      free_bytes: 'Free space in the Ceph pool. At 0, all writes to its volumes wait.',
    },
    read: ({ cluster }) =>
      mapped(cluster?.ceph, ({ state, sizeBytes, freeBytes }) => ({
        healthy: state === 'ok',
        ...(sizeBytes > 0 && { size_bytes: sizeBytes, free_bytes: freeBytes }),
      })),
  },
];

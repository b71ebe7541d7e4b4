import { mapped, type MetricGroup } from '../../registrator/metric-group.js';
import type { Summaries } from './summaries.js';

export const snapshotMetrics: MetricGroup<{ readonly summaries: Pick<Summaries, 'all'> }> = {
  prefix: 'openebs_volume_',
  label: 'volume',
  metrics: {
    snapshots: 'Number of snapshots of each volume that this host stores.',
    last_snapshot_time_seconds:
      'Time of its last snapshot, in seconds since 1970. If it is older than its schedule allows, see `docker openebs status`.',
    snapshot_skipped: '1 while its schedule skips snapshots. `docker openebs status` says why.',
  },
  read: ({ summaries }) =>
    mapped(summaries.all(), ({ snapshots: summary, snapshotSkip }) => ({
      snapshots: summary?.count ?? 0,
      last_snapshot_time_seconds: summary && Date.parse(summary.newestAt) / 1e3,
      snapshot_skipped: snapshotSkip !== undefined,
    })),
};

import type { MetricGroup } from '../../registrator/metric-group.js';
import type { PoolWatch } from './watch.js';

export const replicationMetrics: MetricGroup<Pick<PoolWatch, 'lastView'>> = {
  prefix: 'openebs_replicated_pool_',
  label: 'pool',
  metrics: {
    copies:
      'How many complete copies each block of the replicated pool has at least. 0 also while the pool does not answer.',
    survives_one_more: '1 if writers go on when any one more host stops. Reboot the next host only then.',
    bytes_to_copy: 'What the hosts still have to copy to each other.',
    used_ratio: 'How full the fullest host of the pool is. At 1, all writes wait.',
  },
  read(watch) {
    const view = watch.lastView();
    if (view === null) return {};
    return {
      [view.name]: {
        copies: view.copies ?? 0,
        survives_one_more: view.survivesOneMore,
        bytes_to_copy: view.bytesToCopy,
        used_ratio: view.sizeBytes === 0 ? undefined : view.usedShare,
      },
    };
  },
};

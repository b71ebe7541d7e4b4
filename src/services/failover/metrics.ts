import type { MetricGroup } from '../../registrator/metric-group.js';
import type { Preparation } from './standby/preparation.js';

export const failoverMetrics: MetricGroup<Preparation> = {
  prefix: 'openebs_projects_',
  metrics: {
    failover_unready:
      'Projects and containers of all hosts that have asked for failover, and cannot have it now. `docker openebs project ls` says why.',
  },
  read: (preparation) => ({
    all: {
      failover_unready: preparation.views().filter(({ state }) => !['ready', 'stopped'].includes(state))
        .length,
    },
  }),
};

import type { MetricGroup } from '../../registrator/metric-group.js';
import type { Protection } from './protection/protection.js';

export const failoverMetrics: MetricGroup<Pick<Protection, 'views'>> = {
  prefix: 'openebs_projects_',
  metrics: {
    unprotected:
      'Projects and containers of all hosts that have asked for failover, and cannot have it now. `docker openebs project ls` says why.',
  },
  read: (protection) => ({
    all: {
      unprotected: protection.views().filter(({ state }) => !['protected', 'stopped'].includes(state)).length,
    },
  }),
};

import type { Service } from '../service.js';

export const service: Service = {
  name: 'failover',
  settings: () => import('./settings.js'),
  codes: () => import('./finding-codes.js'),
  plugin: () => import('./plugin.js'),
  cli: () => import('./cli/index.js'),
};

import type { Service } from '../service.js';

export const service: Service = {
  name: 'networks',
  plugin: () => import('./plugin.js'),
  cli: () => import('./cli/index.js'),
};

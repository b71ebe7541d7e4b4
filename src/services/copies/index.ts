import type { Service } from '../service.js';

export const service: Service = {
  name: 'copies',
  plugin: () => import('./plugin.js'),
  cli: () => import('./cli/index.js'),
};

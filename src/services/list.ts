import type { Service } from './service.js';

/** The only place that names the services. Each may build on those before it. */
export async function loadServices(): Promise<Service[]> {
  const modules = await Promise.all([
    import('./snapshots/index.js'),
    import('./moves/index.js'),
    import('./projects/index.js'),
    import('./imports/index.js'),
    import('./backups/index.js'),
    import('./failover/index.js'),
  ]);
  return modules.map(({ service }) => service);
}

import type { CliExtension } from '../cli/extension.js';
import type { Setting } from '../config/config.js';
import type { Service, ServicePlugin } from './service.js';

/** The only place that names the services. Each may build on those before it. */
export async function loadServices(): Promise<Service[]> {
  const modules = await Promise.all([
    import('./snapshots/index.js'),
    import('./moves/index.js'),
    import('./imports/index.js'),
    import('./projects/index.js'),
    import('./copies/index.js'),
    import('./backups/index.js'),
    import('./failover/index.js'),
    import('./replication/index.js'),
    import('./networks/index.js'),
  ]);
  return modules.map(({ service }) => service);
}

export async function loadSettings(): Promise<Setting<unknown>[]> {
  const parts = (await loadServices()).flatMap((service) => service.settings?.() ?? []);
  return (await Promise.all(parts)).flatMap(({ settings }) => settings);
}

export async function loadPlugins(): Promise<ServicePlugin[]> {
  const parts = (await loadServices()).map((service) => service.plugin());
  return (await Promise.all(parts)).map(({ plugin }) => plugin);
}

/** Loads what the services add to the command. */
export async function loadCliExtensions(): Promise<CliExtension[]> {
  const parts = (await loadServices()).flatMap((service) => service.cli?.() ?? []);
  return (await Promise.all(parts)).map(({ cli }) => cli);
}

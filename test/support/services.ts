import { loadServices } from '../../src/services/list.js';
import type { ServicePlugin } from '../../src/services/service.js';

/** Returns the plugin's part of each service in the list. */
export async function loadPlugins(): Promise<ServicePlugin[]> {
  return Promise.all((await loadServices()).map(async (service) => (await service.plugin()).plugin));
}

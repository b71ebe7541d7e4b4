import type { ServicePlugin } from '../service.js';
import { importRoutes } from './admin-routes.js';
import { JobDirectories } from './directories.js';
import { Imports } from './imports.js';

export const plugin: ServicePlugin<null> = {
  start(ctx, core) {
    const imports = new Imports({
      node: core.node,
      records: core.records,
      operations: core.operations,
      defaults: core.defaults,
      paths: core.paths,
      engine: core.engine,
      populator: core.populator,
      pools: core.pools,
      trash: core.trash,
      renameVolume: (caller, volume, newName) => core.volumes.rename(caller, volume, newName),
      directoriesOf: (operation) => new JobDirectories(core.jobs, operation),
    });
    return {
      api: null,
      kinds: [imports.kind],
      routes: importRoutes({ ctx, imports }),
    };
  },
};

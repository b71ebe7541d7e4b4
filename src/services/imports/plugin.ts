import type { ServicePlugin } from '../service.js';
import { plugin as snapshotsPlugin } from '../snapshots/plugin.js';
import { importRoutes } from './admin-routes.js';
import { JobDirectories } from './directories.js';
import { Imports } from './imports.js';

export const plugin: ServicePlugin<null> = {
  start(ctx, core, apiOf) {
    const imports = new Imports({
      node: core.node,
      records: core.records,
      operations: core.operations,
      defaults: core.defaults,
      paths: core.paths,
      engine: core.engine,
      populator: apiOf(snapshotsPlugin).populator,
      pools: core.pools,
      trash: core.trash,
      directoriesOf: (operation) => new JobDirectories(core.jobs, operation),
    });
    return {
      api: null,
      kinds: [imports.kind],
      routes: importRoutes({ ctx, imports }),
    };
  },
};

import type { ServicePlugin } from '../service.js';
import { importRoutes } from './admin-routes.js';
import { JobDirectories } from './directories.js';
import { Imports } from './imports.js';
import { IMPORTS_DIRECTORY } from './users.js';

export const plugin: ServicePlugin<null> = {
  files: [IMPORTS_DIRECTORY],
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
      directoriesOf: (operation) => new JobDirectories(core.jobs, operation),
    });
    return {
      api: null,
      kinds: [imports.kind],
      routes: importRoutes({ ctx, imports }),
    };
  },
};

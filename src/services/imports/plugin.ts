import { guardSharingJobs } from '../../dataplane/user-files/guarded-jobs.js';
import type { ServicePlugin } from '../service.js';
import { importRoutes } from './admin-routes.js';
import { JobDirectories } from './directories.js';
import { Imports } from './imports.js';

export const plugin: ServicePlugin<Imports> = {
  start(ctx, core) {
    const jobs = guardSharingJobs(core.jobs, core.userDisk);
    const imports = new Imports(core, (operation) => new JobDirectories(jobs, core.userDisk, operation));
    return {
      api: imports,
      kinds: [imports.kind, imports.replacements.kind],
      routes: importRoutes(ctx, imports),
    };
  },
};

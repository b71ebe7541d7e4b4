import { guardJobs } from '../../dataplane/user-files/guarded-jobs.js';
import { plugin as projectsPlugin } from '../projects/plugin.js';
import { protectionRoutes } from '../projects/protection/admin-routes.js';
import type { ServicePlugin } from '../service.js';
import { importRoutes } from './admin-routes.js';
import type { ProtectionDeps } from './deps.js';
import { JobDirectories } from './directories.js';
import { Imports } from './imports.js';
import { Protections } from '../projects/protection/protections.js';

export const plugin: ServicePlugin<null> = {
  start(ctx, core, apiOf) {
    const { definitions, disk, forwarding, projects, reports, tracker } = apiOf(projectsPlugin);
    const deps: ProtectionDeps = {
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
      directoriesOf: (operation) => new JobDirectories(guardJobs(core.jobs, disk), operation),
      definitions,
      disk,
      tracker,
      reports,
      projects: projects.deps,
      files: projects.deps.files,
      snapshots: projects.deps.snapshots,
      locks: projects.locks,
    };
    const imports = new Imports(deps);
    const protections = new Protections(deps, imports);
    return {
      api: null,
      kinds: [imports.kind, protections.exportKind],
      routes: [...importRoutes({ ctx, imports }), ...forwarding.share(protectionRoutes(ctx, protections))],
    };
  },
};

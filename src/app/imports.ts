/** Connects imports with the engine and with the jobs of this host. */
import { createProjectEngine } from '../docker/project-engine.js';
import type { ImportDeps } from '../services/imports/deps.js';
import { JobDirectories } from '../services/imports/directories.js';
import { Imports } from '../services/imports/imports.js';
import type { ProjectParts } from './projects.js';

/** Builds the service. Its kind of operation must be given to the runner. */
export function buildImports(
  { cluster, host }: ProjectParts,
  {
    dockerVolumes,
    populator,
    store,
    trash,
  }: Pick<ImportDeps, 'dockerVolumes' | 'populator' | 'store' | 'trash'>,
): Imports {
  const { config, engine, identity, jobs, paths } = host;
  return new Imports({
    node: identity.node,
    records: cluster.records,
    operations: cluster.operations,
    defaults: config.defaults,
    paths,
    engine: createProjectEngine(paths.view(config.dockerSocket)),
    containers: engine,
    dockerVolumes,
    populator,
    store,
    trash,
    directoriesOf: (operation) => new JobDirectories(jobs, operation),
  });
}

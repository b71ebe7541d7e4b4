/** The real interface `Projects` on a host in memory. */
import type { Core } from '../../../../src/services/core.js';
import { buildProjects } from '../../../../src/services/projects/build.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { Preflight } from '../../../../src/services/projects/preflight/preflight.js';
import type { Projects } from '../../../../src/services/projects/projects.js';
import { stub } from '../../../support/stub.js';
import { noPathMounts } from '../../path-mounter.js';

/** Unless the test gives it a tracker and definitions, the host follows no project, and finds no files. */
export function projectsOf(core: Core, more: Partial<ProjectDeps> = {}): Projects {
  const deps = stub<ProjectDeps>({
    ...core,
    preflight: new Preflight(core),
    tracker: stub({ adopt: () => Promise.resolve(), inspect: () => Promise.resolve(null) }),
    definitions: stub({
      readHere: (_ctx, { source }) => Promise.resolve({ source, files: [] }),
    }),
    ...more,
  });
  return buildProjects(deps, stub({}));
}

/** Adds it to the fakes of a later service. */
export function withProjects<Deps extends Core>(
  members: NoInfer<Partial<Deps>>,
  more: Partial<ProjectDeps> = {},
): Deps {
  const operations = stub<Core['operations']>({ running: () => Promise.resolve([]) });
  const deps = stub<Deps>({ operations, pathMounts: noPathMounts(), ...members });
  return { ...deps, projects: projectsOf(deps, more) };
}

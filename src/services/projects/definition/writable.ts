/** Finds the directories of this host in which containers can make links, or could. */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { mountsOf, writablePathsOf } from '../../../docker/container-spec.js';
import { isProjectName } from '../manifest.js';
import type { ManifestFiles } from '../manifest-files.js';

export interface WritableDeps {
  readonly engine: Pick<DockerClient, 'list'>;
  readonly files: Pick<ManifestFiles, 'findDefinition' | 'projects'>;
}

/**
 * Returns the sources of the writable mounts of all containers, as these name them. A link outlasts its
 * container, so the definitions of the projects count too.
 */
export async function findWritableMounts(ctx: Ctx, { engine, files }: WritableDeps): Promise<string[]> {
  const sources: string[] = [];
  for (const container of await engine.list(ctx, 'containers')) {
    const { Mounts } = container;
    if (!isOwnContainer(container) && !isRoot(Mounts.map(({ Source }) => Source)))
      sources.push(...Mounts.filter(({ RW }) => RW).map(({ Source }) => Source));
  }
  // The source of such a volume's mount is an empty directory of Docker.
  for (const { Options } of await engine.list(ctx, 'volumes', { driver: ['local'] }))
    sources.push(Options['device'] ?? '');
  for (const project of (await files.projects()).filter(isProjectName)) {
    const { containers = [], deployment } = (await files.findDefinition(project)) ?? {};
    for (const { spec } of containers)
      if (!isRoot(mountsOf(spec).map(({ source }) => source))) sources.push(...writablePathsOf(spec));
    // `compose run --rm` leaves no container.
    for (const { isReadOnly, service, source } of deployment?.contents?.mounts ?? [])
      if (!isReadOnly && !containers.some((one) => one.service === service)) sources.push(source);
  }
  return [...new Set(sources)].filter((source) => source.startsWith('/'));
}

/** With Docker's socket, a container needs no link. Managers have it, and mount all projects. */
function isRoot(sources: readonly string[]): boolean {
  return sources.some((source) => source.endsWith('/docker.sock'));
}

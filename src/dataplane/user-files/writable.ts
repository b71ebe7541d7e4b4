/** Finds the directories of this host in which containers can make links. */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { isOwnContainer } from '../../docker/container-labels.js';

/** Returns the sources of the writable mounts of all containers, as these name them. */
export async function findWritableMounts(ctx: Ctx, engine: DockerClient): Promise<string[]> {
  const sources: string[] = [];
  for (const container of await engine.list(ctx, 'containers')) {
    const { Mounts } = container;
    if (!isOwnContainer(container) && !hasDockerSocket(Mounts.map(({ Source }) => Source)))
      sources.push(...Mounts.filter(({ RW }) => RW).map(({ Source }) => Source));
  }
  // The source of such a volume's mount is an empty directory of Docker.
  for (const { Options } of await engine.list(ctx, 'volumes', { driver: ['local'] }))
    sources.push(Options['device'] ?? '');
  return sources.filter((source) => source.startsWith('/'));
}

/** With Docker's socket, a container needs no link. Managers have it, and mount all projects. */
export function hasDockerSocket(sources: readonly string[]): boolean {
  return sources.some((source) => source.endsWith('/docker.sock'));
}

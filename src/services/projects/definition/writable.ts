/** Finds the directories of this host in which the containers of projects could make links. */
import { hasDockerSocket } from '../../../dataplane/user-files/writable.js';
import { mountsOf, writablePathsOf } from '../../../docker/container-spec.js';
import { isProjectName } from '../model/name.js';
import type { ProjectStore } from '../store.js';

/** Returns the sources of the writable mounts in all definitions, because a link outlasts its container. */
export async function findDefinedMounts(store: ProjectStore): Promise<string[]> {
  const sources: string[] = [];
  for (const project of (await store.projects()).filter(isProjectName)) {
    const { containers = [], deployment } = (await store.findDefinition(project)) ?? {};
    for (const { spec } of containers)
      if (!hasDockerSocket(mountsOf(spec).map(({ source }) => source)))
        sources.push(...writablePathsOf(spec));
    // `compose run --rm` leaves no container.
    for (const { isReadOnly, service, source } of deployment?.contents?.mounts ?? [])
      if (!isReadOnly && !containers.some((one) => one.service === service)) sources.push(source);
  }
  return sources.filter((source) => source.startsWith('/'));
}

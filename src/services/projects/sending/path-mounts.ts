/** Lets the volumes of a project keep their paths when it changes its host. Each function can be repeated. */
import { z } from 'zod';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { Ctx } from '../../../context.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { Core } from '../../core.js';
import type { Definition } from '../model/definition.js';

const pathsShape = z.object({
  project: z.string(),
  volumes: z.array(z.object({ name: z.string(), id: z.string(), path: z.string().startsWith('/') })),
});

/** The own volumes of a project that have a path. */
export type ProjectPaths = z.infer<typeof pathsShape>;

/** Asks a host for `setPaths`, and answers when they are mounted. */
export const pathsRoute: RequestRoute<ProjectPaths, null> = {
  name: 'project-paths',
  action: 'mount the directories of a project on',
  input: pathsShape,
  output: z.null(),
  timeoutMs: 150_000,
};

export function projectPathsOf({ project, volumes }: Pick<Definition, 'project' | 'volumes'>): ProjectPaths {
  const own = volumes.flatMap(({ id, name, path }) => (id !== null && path ? { name, id, path } : []));
  return { project, volumes: own };
}

/**
 * Makes these the only paths of the project on this host. The guards of the others stay.
 * @throws `conflict` if a path has files; `in_use`
 */
export async function setPaths(ctx: Ctx, core: Core, { project, volumes }: ProjectPaths): Promise<void> {
  const { pathMounts, userDisk } = core;
  for (const { volume } of pathMounts.all().filter((one) => one.project === project))
    if (!volumes.some(({ name }) => name === volume)) await pathMounts.remove(ctx, volume);
  for (const { id, name, path: named } of volumes)
    await pathMounts.add(ctx, {
      volume: name,
      id,
      project,
      path: await userDisk.realPathOf(ctx, named),
      named,
    });
}

/** Returns the project's volumes with a path that no other running containers than these use. */
export async function pathsOnlyOf(
  ctx: Ctx,
  { engine, pathMounts }: Core,
  project: string,
  containers: readonly SavedContainer[],
): Promise<string[]> {
  const volumes: string[] = [];
  for (const { volume } of pathMounts.all().filter((one) => one.project === project)) {
    const users = await engine.volumeUsers(ctx, volume);
    if (users.every((user) => containers.some(({ name }) => name === user))) volumes.push(volume);
  }
  return volumes;
}

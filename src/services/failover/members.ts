/** Finds the containers that a failover record names: those of a Compose project, or a single one. */
import type { Ctx } from '../../context.js';
import type { Container } from '../../docker/shapes.js';
import { composeProjectOf } from '../../docker/container-labels.js';
import { inspectMembers } from '../../docker/compose-objects.js';
import type { Core } from '../core.js';
import { containerNameOf } from './records.js';

/**
 * Inspects them on this host, the oldest first. `saveContainer` and `inDependencyOrder` prepare them for
 * `stopContainers`.
 */
export async function inspectContainersOf(ctx: Ctx, { engine }: Core, name: string): Promise<Container[]> {
  const container = containerNameOf(name);
  if (container === null) return inspectMembers(ctx, engine, name);
  const found = await engine.inspect(ctx, 'containers', container);
  // The engine also finds a container by its ID.
  if (found === null || found.Name !== `/${container}`) return [];
  const project = await composeProjectOf(found, (id) => engine.inspect(ctx, 'images', id));
  return project === '' ? [found] : [];
}

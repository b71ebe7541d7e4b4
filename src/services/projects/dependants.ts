/**
 * Finds the containers that Compose restarts with a service that it replaces: those with `links`,
 * `network_mode: service:NAME`, or `restart: true` in `depends_on`. Compose 5 stops them without waiting for
 * the provider.
 */
import type { Ctx } from '../../context.js';
import type { ProjectDeps } from './deps.js';
import type { ProjectObjects } from './model/definition.js';
import { dependenciesOf, type SavedContainer } from '../../docker/saved-container.js';

/**
 * Compose stops them while it calls the provider, and the provider may first wait for an earlier operation.
 */
const JUST_STOPPED_MS = 60_000;

/**
 * Returns those that run or have only just stopped. A rollback must start them, and so must a snapshot that
 * fails.
 */
export async function restartedDependants(
  ctx: Ctx,
  { engine }: ProjectDeps,
  containers: readonly SavedContainer[],
  replaced: readonly SavedContainer[],
): Promise<SavedContainer[]> {
  const hasJustStopped = async ({ id }: SavedContainer) => {
    const finishedAt = (await engine.inspect(ctx, 'containers', id))?.State.FinishedAt ?? '';
    return Math.abs(Date.now() - Date.parse(finishedAt)) < JUST_STOPPED_MS;
  };
  const found: SavedContainer[] = [];
  for (const container of containers) {
    if (!dependenciesOf(container, replaced).some(({ restartsWithIt }) => restartsWithIt)) continue;
    if (container.wasRunning || (await hasJustStopped(container))) found.push(container);
  }
  return found;
}

/** Returns the objects as they were before Compose stopped these containers. */
export function withRunning(objects: ProjectObjects, ran: readonly SavedContainer[]): ProjectObjects {
  const containers = objects.containers.map((one) =>
    ran.includes(one) ? { ...one, wasRunning: true } : one,
  );
  return { ...objects, containers };
}

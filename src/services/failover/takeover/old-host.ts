/** What a host does about a project that has failed over to another one while it was unavailable. */
import type { Ctx } from '../../../context.js';
import { inDependencyOrder, saveContainer, type SavedContainer } from '../../../docker/saved-container.js';
import type { ProjectEviction } from '../failover-record.js';
import type { FailoverDeps } from '../deps.js';
import { inspectContainersOf } from '../members.js';
import { asksForFailover } from '../standby/observation.js';
import { containerNameOf, titleOf } from '../records.js';
import { successorOf } from './decision.js';
import { isEvicted } from './evictions.js';
import { failoverKeys } from '../keys.js';

/** Returns the containers that a project has on this host, each after those that it depends on. */
export async function savedContainersOf(
  ctx: Ctx,
  deps: FailoverDeps,
  name: string,
): Promise<SavedContainer[]> {
  return inDependencyOrder((await inspectContainersOf(ctx, deps, name)).map(saveContainer));
}

/**
 * Stops the containers of a project that this host has lost. Removes them and their networks only after the
 * new host has started the project and searched for a standby. Until then, they may be the only copy of its
 * configuration.
 */
export async function giveUp(ctx: Ctx, deps: FailoverDeps, eviction: ProjectEviction): Promise<void> {
  const { name, to } = eviction;
  const { cache, events, failovers, node, ownState, projects } = deps;
  // In this order: if the project returns in between, its new record must not count as a reason to remove the
  // containers, which it then needs.
  const record = await failovers.fetch(ctx, name);
  if (!(await isEvicted(ctx, deps, name))) return;
  const containers = await evictedContainers(ctx, deps, eviction);
  await projects.stop(ctx, name, containers);
  if (record && successorOf(record) === node) return;
  // An interrupted move or rollback would create the containers again. A move also needs the eviction.
  if ((await projects.changeOf(ctx, name)) !== null) return;
  await projects.remove(ctx, name, containers);
  // Without the eviction, a record that still has the containers would show a stray copy.
  if (containerNameOf(name) === null) await projects.inspect(ctx, name).catch(() => null);
  const then = [{ delete: failoverKeys.projectEviction(node, name) }];
  const result = await ownState.transact(ctx, { if: [], then });
  if (result.ok) await cache.record(result.revision, then);
  const attributes = { to };
  ctx.log.warn(
    { project: titleOf(name), ...attributes },
    'removed the containers of a project that has failed over',
  );
  events.note({ type: 'project', action: 'failover-cleanup', actorId: name, attributes });
}

/**
 * Spares a newer project that only has the same name. If it asks for failover, it may be an update made
 * while this host was cut off, so it is evicted too.
 */
async function evictedContainers(
  ctx: Ctx,
  deps: FailoverDeps,
  eviction: ProjectEviction,
): Promise<SavedContainer[]> {
  const members = await inspectContainersOf(ctx, deps, eviction.name);
  const containers = inDependencyOrder(members.map(saveContainer));
  const isRecorded = containers.some(({ id }) => eviction.containers?.includes(id) ?? true);
  return isRecorded || asksForFailover(deps, eviction.name, members) ? containers : [];
}

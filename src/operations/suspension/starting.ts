/** Prepares and starts suspended containers that still exist. */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { endpointsOf, projectOf } from '../../docker/container-spec.js';
import { startContainers, startUnlessRunning } from '../../docker/lifecycle.js';
import {
  declaresDependencies,
  inDependencyOrder,
  isRunning,
  type SavedContainer,
  type SavedNetwork,
} from '../../docker/saved-container.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { SuspendedContainer } from './files.js';
import { savedMembersOf } from './removals.js';

/** Leaves a policy alone that a user has set meanwhile. */
export async function restoreRestartPolicy(
  ctx: Ctx,
  engine: DockerClient,
  { id, isRestartOff, spec }: SuspendedContainer,
): Promise<void> {
  const saved = spec.HostConfig?.RestartPolicy;
  if (!isRestartOff || !saved || ['', 'no'].includes(saved.Name ?? '')) return;
  const inspected = await engine.inspect(ctx, 'containers', id);
  if (inspected?.HostConfig.RestartPolicy?.Name === 'no') await engine.setRestartPolicy(ctx, id, saved);
}

/**
 * A prune can remove the networks of a stopped container. The container refers to them by ID, so it must be
 * connected to the recreated ones.
 */
export async function reconnect(
  ctx: Ctx,
  engine: DockerClient,
  { id, spec }: SavedContainer,
  networks: readonly SavedNetwork[],
): Promise<void> {
  for (const network of networks) {
    const now = await engine.inspect(ctx, 'networks', network.name);
    const inspected = await engine.inspect(ctx, 'containers', id);
    if (now === null || isRunning(inspected)) continue;
    // The saved ID is already the new one if the operation has created the network again itself.
    const ids = [network.id, inspected?.NetworkSettings.Networks[network.name]?.NetworkID ?? ''];
    if (ids.every((one) => one === '' || one === now.Id)) continue;
    await engine.connect(ctx, network.name, id, endpointsOf(spec)[network.name] ?? {});
  }
}

/**
 * Starts the containers that ran, in Compose's order. Those that declare no dependencies may still have some,
 * so they start one after the other, in the order of the list.
 * @param attempt gets each start, and must not reject
 */
export async function startInOrder(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
  attempt: (name: string, start: Promise<void>) => Promise<void>,
): Promise<void> {
  const sequence = new KeyedMutex();
  const start = async ({ id, name }: SavedContainer) => {
    await failPoint('before container start');
    await startUnlessRunning(ctx, engine, id);
    ctx.log.info({ container: name }, 'resumed a container');
  };
  const all = inDependencyOrder([...containers, ...(await othersInProjectsOf(ctx, engine, containers))]);
  await startContainers(ctx, engine, all, (one) =>
    attempt(
      one.name,
      declaresDependencies(one) ? start(one) : sequence.run('', ctx.signal, () => start(one)),
    ),
  );
}

/** A container can depend on a suspended one through another, such as a migration that has ended. */
async function othersInProjectsOf(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
): Promise<SavedContainer[]> {
  const others: SavedContainer[] = [];
  for (const project of new Set(containers.filter(declaresDependencies).map(({ spec }) => projectOf(spec))))
    for (const member of await savedMembersOf(ctx, engine, project))
      if (containers.every(({ id }) => id !== member.id)) others.push({ ...member, wasRunning: false });
  return others;
}

/** Stops and starts containers as Compose does: in parallel, and in the order of their dependencies. */
import type { Ctx } from '../context.js';
import type { DockerClient } from './client.js';
import { settleAll } from '../lib/concurrently.js';
import { failPoint } from '../lib/fail-points.js';
import { sleep } from '../lib/sleep.js';
import { dependenciesOf, isRunning, type SavedContainer } from './saved-container.js';

const HEALTH_POLL_MS = 100;

/**
 * Stops each container after those that depend on it. After an abort it begins no more stops, but waits for
 * those in progress.
 */
export async function stopContainers(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
): Promise<void> {
  // Do not abort a stop: the engine would finish it anyway. An undo would then find the container still
  // running, and would not restart it.
  const lasting = { ...ctx, signal: new AbortController().signal };
  const stops = new Map<SavedContainer, Promise<void>>();
  for (const container of containers.toReversed()) {
    const dependants = [...stops].filter(([other]) => dependenciesOf(other, [container]).length > 0);
    const stop = async () => {
      await Promise.all(dependants.map(([, stopped]) => stopped));
      ctx.signal.throwIfAborted();
      await engine.stopContainer(lasting, container.id);
      await failPoint('after a container has stopped');
    };
    stops.set(container, stop());
  }
  await settleAll(stops.values());
}

/**
 * Starts each container that was running, after those that it depends on. If one fails, it still starts the
 * others, and then rejects.
 * @param startOne the default starts a container by its name, because the saved ID may be from another host
 * or an earlier container
 */
export async function startContainers(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
  startOne = ({ name }: SavedContainer) => startUnlessRunning(ctx, engine, name),
): Promise<void> {
  const starts = new Map<SavedContainer, Promise<void>>();
  const awaitDependencies = async (container: SavedContainer): Promise<void> => {
    const earlier = containers.slice(0, containers.indexOf(container));
    for (const { container: other, mustBeHealthy } of dependenciesOf(container, earlier)) {
      // Follow dependencies through containers that do not start: an application often depends on its
      // database only through a finished migration.
      await (starts.get(other)?.catch(() => undefined) ?? awaitDependencies(other));
      if (mustBeHealthy) await untilHealthIsKnown(ctx, engine, other.name);
    }
  };
  for (const container of containers.filter(({ wasRunning }) => wasRunning)) {
    const start = async () => {
      await awaitDependencies(container);
      await startOne(container);
      await failPoint('after a container has started');
    };
    starts.set(container, start());
  }
  await settleAll(starts.values());
}

export async function startUnlessRunning(ctx: Ctx, engine: DockerClient, key: string): Promise<void> {
  if (!isRunning(await engine.inspect(ctx, 'containers', key))) await engine.startContainer(ctx, key);
}

/**
 * Waits until the container is healthy or unhealthy. The retries of its health check limit the wait. An
 * unhealthy container does not block the start of others, because they ran together before.
 */
async function untilHealthIsKnown(ctx: Ctx, engine: DockerClient, name: string): Promise<void> {
  for (;;) {
    const state = (await engine.inspect(ctx, 'containers', name))?.State;
    if (state?.Running !== true || state.Restarting || state.Health.Status !== 'starting') return;
    await sleep(HEALTH_POLL_MS, ctx.signal);
  }
}

/** Turns off the restart policies of the containers, so that a restarting engine leaves them stopped. */
export async function disableRestarts(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
): Promise<void> {
  for (const { id } of containers) {
    const policy = (await engine.inspect(ctx, 'containers', id))?.HostConfig.RestartPolicy?.Name ?? '';
    if (!['', 'no'].includes(policy)) await engine.setRestartPolicy(ctx, id, { Name: 'no' });
  }
}

/** Returns the names of the containers that wait for a restart, or are unhealthy. */
export async function unhealthyContainers(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
): Promise<string[]> {
  const names: string[] = [];
  for (const { name } of containers) {
    const state = (await engine.inspect(ctx, 'containers', name))?.State;
    if (state && (state.Restarting || state.Health.Status === 'unhealthy')) names.push(name);
  }
  return names;
}

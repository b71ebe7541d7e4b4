/** Stops and starts containers of a project as Compose does: side by side, and in the order of their dependencies. */
import type { Ctx } from '../context.js';
import type { ProjectEngine } from '../docker/project-engine.js';
import { failPoint } from '../lib/fail-points.js';
import { asObject } from '../lib/json.js';
import { sleep } from '../lib/sleep.js';
import type { SavedContainer } from './manifest.js';
import { dependenciesOf, isRunning } from './saved-container.js';

const HEALTH_POLL_MS = 100;

/** Stops each container after those that depend on it. */
export async function stopContainers(
  ctx: Ctx,
  engine: ProjectEngine,
  containers: readonly SavedContainer[],
): Promise<void> {
  const stops = new Map<SavedContainer, Promise<void>>();
  for (const container of containers.toReversed()) {
    const dependants = [...stops].filter(([other]) => dependenciesOf(other, [container]).length > 0);
    const stop = async () => {
      await Promise.all(dependants.map(([, stopped]) => stopped));
      await engine.stop(ctx, container.name);
      await failPoint('after project has stopped a container');
    };
    stops.set(container, stop());
  }
  await allEnded(stops.values());
}

/** Starts each container that ran after those that it depends on. If one fails, it still starts the others, and then rejects. */
export async function startContainers(
  ctx: Ctx,
  engine: ProjectEngine,
  containers: readonly SavedContainer[],
): Promise<void> {
  const starts = new Map<SavedContainer, Promise<void>>();
  const awaitDependencies = async (container: SavedContainer): Promise<void> => {
    const earlier = containers.slice(0, containers.indexOf(container));
    for (const { container: other, mustBeHealthy } of dependenciesOf(container, earlier)) {
      // An application often depends on its database only through a migration, which has ended and does not start again.
      await (starts.get(other)?.catch(() => undefined) ?? awaitDependencies(other));
      if (mustBeHealthy) await untilHealthIsKnown(ctx, engine, other.name);
    }
  };
  for (const container of containers.filter(({ wasRunning }) => wasRunning)) {
    const start = async () => {
      await awaitDependencies(container);
      if (!isRunning(await engine.inspect(ctx, 'containers', container.name)))
        await engine.start(ctx, container.name);
      await failPoint('after project has started a container');
    };
    starts.set(container, start());
  }
  await allEnded(starts.values());
}

/** The retries of the health check limit this. A container that is unhealthy keeps no other one from starting: both ran before. */
async function untilHealthIsKnown(ctx: Ctx, engine: ProjectEngine, name: string): Promise<void> {
  for (;;) {
    const inspected = await engine.inspect(ctx, 'containers', name);
    const { Health, Restarting } = asObject(inspected?.['State']);
    if (!isRunning(inspected) || Restarting === true || asObject(Health)['Status'] !== 'starting') return;
    await sleep(HEALTH_POLL_MS, ctx.signal);
  }
}

/** Rejects only when nothing is in progress any more, so that a step that cleans up sees the final state. */
async function allEnded(promises: Iterable<Promise<void>>): Promise<void> {
  const results = await Promise.allSettled(promises);
  const failure = results.find((result) => result.status === 'rejected');
  if (failure) throw failure.reason;
}

/** Starts those of the containers that ran and still exist. For an operation that has stopped them in vain. */
export async function startAgain(
  ctx: Ctx,
  engine: ProjectEngine,
  containers: readonly SavedContainer[],
): Promise<void> {
  const stopped = await stillStopped(ctx, engine, containers);
  const all = containers.map((one) => ({ ...one, wasRunning: stopped.includes(one) }));
  await startContainers(ctx, engine, all);
}

/** Returns those of the containers that ran, still exist, and do not run now. */
export async function stillStopped(
  ctx: Ctx,
  engine: ProjectEngine,
  containers: readonly SavedContainer[],
): Promise<SavedContainer[]> {
  const stopped: SavedContainer[] = [];
  for (const container of containers.filter(({ wasRunning }) => wasRunning)) {
    const inspected = await engine.inspect(ctx, 'containers', container.id);
    if (inspected !== null && !isRunning(inspected)) stopped.push(container);
  }
  return stopped;
}

/**
 * Switches the restart policy `always` of those containers that were saved with it. With that policy, an engine that restarts also
 * starts stopped containers, and the newer version would change the older data.
 */
export async function switchAlwaysPolicy(
  ctx: Ctx,
  engine: ProjectEngine,
  containers: readonly SavedContainer[],
  policy: 'no' | 'always',
): Promise<void> {
  for (const { id, spec } of containers) {
    const hadPolicy = asObject(asObject(spec['HostConfig'])['RestartPolicy'])['Name'] === 'always';
    if (hadPolicy && (await engine.inspect(ctx, 'containers', id)))
      await engine.setRestartPolicy(ctx, id, policy);
  }
}

/** Starts the containers of a project, but only when its volumes are mounted. */
import type { Ctx } from '../../../context.js';
import { volumesOf } from '../../../docker/container-spec.js';
import { startContainers } from '../../../docker/lifecycle.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import type { Core } from '../../core.js';

const MOUNT_ID = 'failover';

/**
 * Mounts the volumes in parallel, and holds them until Docker has its own mounts. Docker publishes a
 * container's ports before it mounts the volumes. If the host loses power during a slow mount, Docker 20.10
 * keeps the ports allocated after the boot, and the container cannot start.
 * @throws `unavailable` if a volume cannot be mounted; the engine's error
 */
export async function startWithVolumes(
  ctx: Ctx,
  { engine, pathMounts, records, volumes }: Core,
  containers: readonly SavedContainer[],
): Promise<void> {
  const specs = containers.filter(({ wasRunning }) => wasRunning).map(({ spec }) => spec);
  const used = specs.flatMap(volumesOf);
  const names = [...new Set(used)].filter((name) => records.readableVolume(name) !== null);
  const mounted: string[] = [];
  const failures: string[] = [];
  const mount = (name: string) =>
    volumes.mount(ctx, name, MOUNT_ID).then(
      () => mounted.push(name),
      (reason: unknown) => failures.push(`cannot mount volume ${name}: ${AppError.from(reason).message}`),
    );
  await Promise.all(names.map(mount));
  try {
    const [failure] = failures.toSorted();
    if (failure !== undefined) throw new AppError('unavailable', failure);
    await pathMounts.mountFor(ctx, specs);
    await startContainers(ctx, engine, containers);
  } finally {
    // The regular check of the volume repeats a release that fails.
    await Promise.allSettled(mounted.map((name) => volumes.unmount(ctx, name, MOUNT_ID)));
  }
}

/** Starts the containers of a project, but only when its volumes are mounted. */
import type { Ctx } from '../../../context.js';
import { volumesOf } from '../../../docker/container-spec.js';
import { startContainers } from '../../../docker/lifecycle.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import type { Core } from '../../core.js';

const START_ID = 'failover';
const WORK_ID = 'failover-creation';

/**
 * Mounts the volumes in parallel, and holds them until Docker has its own mounts. Docker publishes a
 * container's ports before it mounts the volumes. If the host loses power during a slow mount, Docker 20.10
 * keeps the ports allocated after the boot, and the container cannot start.
 * @throws `unavailable` if a volume cannot be mounted; the engine's error
 */
export function startWithVolumes(ctx: Ctx, core: Core, containers: readonly SavedContainer[]): Promise<void> {
  const specs = containers.filter(({ wasRunning }) => wasRunning).map(({ spec }) => spec);
  const start = async () => {
    await core.pathMounts.mountFor(ctx, specs);
    await startContainers(ctx, core.engine, containers);
  };
  return withVolumes(ctx, core, specs.flatMap(volumesOf), start, START_ID);
}

/**
 * Mounts those of the volumes that exist in parallel, and holds them during the work.
 * @throws `unavailable` if one cannot be mounted
 */
export async function withVolumes(
  ctx: Ctx,
  { records, volumes }: Core,
  used: readonly string[],
  work: () => Promise<void>,
  mountId = WORK_ID,
): Promise<void> {
  const names = [...new Set(used)].filter((name) => records.readableVolume(name) !== null);
  const mounted: string[] = [];
  const failures: string[] = [];
  const mount = (name: string) =>
    volumes.mount(ctx, name, mountId).then(
      () => mounted.push(name),
      (reason: unknown) => failures.push(`cannot mount volume ${name}: ${AppError.from(reason).message}`),
    );
  await Promise.all(names.map(mount));
  try {
    const [failure] = failures.toSorted();
    if (failure !== undefined) throw new AppError('unavailable', failure);
    await work();
  } finally {
    // The regular check of the volume repeats a release that fails.
    await Promise.allSettled(mounted.map((name) => volumes.unmount(ctx, name, mountId)));
  }
}

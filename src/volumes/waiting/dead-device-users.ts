/** Finds the containers that have a dead device: they get I/O errors until somebody restarts them. */
import type { Ctx } from '../../context.js';
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import type { Converger } from '../converge/converge.js';
import type { VolumeDeps } from '../deps.js';

interface Deps extends Pick<VolumeDeps, 'engine' | 'records'> {
  readonly converger: Converger;
}

/**
 * Returns the containers that were started before the device of their volume died. Later ones have the
 * volume's new device.
 * @throws `unavailable` if the engine does not answer
 */
export async function findDeadDeviceUsers(
  ctx: Ctx,
  { converger, engine, records }: Deps,
): Promise<ContainerProblem[]> {
  const found: ContainerProblem[] = [];
  for (const volume of records.volumes()) {
    const dead = await converger.using.deadDevices.stillUsed(volume.id);
    if (!dead) continue;
    for (const name of new Set(await engine.volumeUsers(ctx, volume.name))) {
      const container = await engine.containerState(ctx, name);
      if (container && container.startedAtMs <= dead.notedAtMs)
        found.push({
          name,
          kind: 'dead device',
          cause: `the device of its volume ${volume.name} ${dead.what}`,
        });
    }
  }
  return found;
}

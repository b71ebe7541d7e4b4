/** Finds the containers that have a dead device: they get I/O errors until somebody restarts them. */
import type { Ctx } from '../../context.js';
import type { ContainerProblem } from '../../state/records.js';
import type { ServiceDeps } from '../deps.js';

/** A container that began to run after the death has the volume's new device. @throws `unavailable` */
export async function findDeadDeviceUsers(
  ctx: Ctx,
  { converger, engine, records }: Pick<ServiceDeps, 'converger' | 'engine' | 'records'>,
): Promise<ContainerProblem[]> {
  const found: ContainerProblem[] = [];
  for (const volume of records.volumes()) {
    const dead = await converger.using.deadDevices.stillUsed(volume.id);
    if (!dead) continue;
    for (const name of new Set(await engine.volumeUsers(ctx, volume.name))) {
      const container = await engine.inspectContainer(ctx, name);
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

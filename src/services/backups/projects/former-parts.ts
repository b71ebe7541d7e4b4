/**
 * Removes what an operation of an older version has left if the upgrade has interrupted it: the volume that a
 * project is restored into, and the containers with the label of a rehearsal.
 */
import type { Ctx } from '../../../context.js';
import type { Population } from '../../../operations/populating/populator.js';
import type { BackupDeps } from '../deps.js';

export async function removeFormerParts(
  ctx: Ctx,
  { engine, populator }: BackupDeps,
  population: Population,
): Promise<void> {
  const filter = { label: [`openebs.rehearsal=${population.operation}`] };
  for (const { Id, Mounts } of await engine.list(ctx, 'containers', filter)) {
    await engine.stopContainer(ctx, Id);
    await engine.remove(ctx, 'containers', Id);
    for (const { Name } of Mounts.filter(({ Type }) => Type === 'volume'))
      await engine.remove(ctx, 'volumes', Name);
  }
  for (const { Id } of await engine.list(ctx, 'networks', filter)) await engine.remove(ctx, 'networks', Id);
  await populator.abandon(ctx, population);
}

/**
 * Earlier versions restored a project into a volume, and gave the containers of a rehearsal a label of their
 * own. An operation that the upgrade has interrupted must still remove these.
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

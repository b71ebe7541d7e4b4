/** The network of a rehearsal, which is that of any copy. */
import type { Ctx } from '../../../context.js';
import { closeBridge, isolatingOptions } from '../../copies/front.js';
import type { BackupDeps } from '../deps.js';
import { networkNameOf, REHEARSAL_LABEL } from './confinement.js';

/** @throws `conflict` if the host cannot be closed to it */
export async function createNetwork(
  ctx: Ctx,
  { engine, setSysctl }: BackupDeps,
  operation: string,
): Promise<void> {
  const name = networkNameOf(operation);
  await engine.create(ctx, 'networks', name, {
    Driver: 'bridge',
    Internal: true,
    EnableIPv6: false,
    CheckDuplicate: true,
    Options: isolatingOptions((await engine.info(ctx)).version),
    Labels: { [REHEARSAL_LABEL]: operation },
  });
  const { Id = '' } = (await engine.inspect(ctx, 'networks', name)) ?? {};
  await closeBridge(setSysctl, Id);
}

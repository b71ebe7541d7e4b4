/**
 * Removes the records of volumes whose data is lost, for example because their host was reinstalled.
 *
 * An empty pool can also mean that its disk is not mounted. Only the user knows that, so it takes a command
 * of its own. It deletes no data: if the disk comes back, orphaned-items.ts reports the data.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { volumeInUseError } from '../volume-errors.js';

/**
 * Removes the records of a volume whose data is lost. This works on any host.
 * @throws `not_found`; `in_use` while it is attached to a host; `conflict` unless the host with the data runs
 * and reports that it is lost
 */
export async function forgetVolume(ctx: Ctx, records: VolumeRecords, name: string): Promise<void> {
  const volume = await records.fetch(ctx, name);
  if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
  const holder = records.usedBy(volume);
  if (holder !== undefined) throw volumeInUseError(name, records.nodeName(holder));
  const reported = await records.reportedProblem(ctx, volume);
  if (reported?.isLost !== true)
    throw new AppError(
      'conflict',
      `no running host reports that the directory or the whole pool of volume ${name} is missing. To remove the volume with its data, use "docker volume rm". If the host with ` +
        'the data has just started, try again in a minute. If that host is lost, use "docker openebs host rm"',
    );
  await records.delete(ctx, volume, true);
  ctx.log.warn({ volume: name, ...reported }, 'removed the records of a volume whose data is lost');
}

/**
 * Changes options of an existing volume: `docker openebs volume update`. The hosts concerned apply the
 * changed record.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { parseChanges } from '../../config/volume-options/options.js';
import type { VolumeDeps } from '../deps.js';
import { optionsOf } from '../records/volume.js';
import { beingRemovedError } from '../volume-errors.js';

/**
 * Changes all of these options, or none. Works on any host, also while the host with the data is unavailable.
 * @throws `not_found`; `invalid_argument`; `conflict` while the volume is being removed; what an extension
 * throws
 */
export async function updateVolume(
  ctx: Ctx,
  deps: VolumeDeps,
  name: string,
  options: Readonly<Record<string, string>>,
): Promise<void> {
  const { extensions, records } = deps;
  const volume = await records.fetch(ctx, name);
  if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
  const changesOf = (now: VolumeRecord) =>
    parseChanges(options, { ...optionsOf(now), sizeBytes: now.wantedBytes }, extensions.options);
  await extensions.checkUpdate(ctx, deps, volume, changesOf(volume));
  await records.change(ctx, volume, (now) => {
    if (now.status === 'removing') throw beingRemovedError(name);
    const changes = changesOf(now);
    extensions.checkOptions(deps, changes);
    const updated = [...new Set([...(now.updated ?? []), ...Object.keys(changes)])];
    return extensions.afterUpdate({ ...now, ...changes, updated }, changes);
  });
  ctx.log.info({ volume: name, options }, 'volume updated');
}

/** Finds the volume that a request or another host names. */
import type { VolumeRecord } from '../cluster/state/records.js';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import type { ExtensionHost } from './extensions.js';
import type { VolumeKey } from './records/known-volumes.js';

/**
 * Returns the record of a volume: from memory if it is there, so that snapshots can be listed without etcd.
 * @throws `not_found`, also if `id` is given and another volume has the name now
 */
export async function requireVolume(
  ctx: Ctx,
  { records }: ExtensionHost,
  { name, id }: Pick<VolumeKey, 'name'> & Partial<VolumeKey>,
): Promise<VolumeRecord> {
  const matches = (volume: VolumeRecord | null) => (id === undefined || volume?.id === id ? volume : null);
  const volume = matches(records.volume(name)) ?? matches(await records.fetch(ctx, name));
  if (volume) return volume;
  throw new AppError('not_found', `volume ${name} does not exist`);
}

/** Returns only the name and the ID, which is all that a call to another host needs. */
export function keyOf({ name, id }: VolumeKey): VolumeKey {
  return { name, id };
}

import { AppError } from '../../errors.js';
import { few } from '../../lib/text.js';
import type { VolumeRecord } from '../../cluster/state/records.js';

/**
 * Checks that a pool is empty.
 * @param volumes those in the pool, with those in its trash
 * @param hint ends the message
 * @throws `in_use`
 */
export function rejectIfUsed(pool: string, volumes: readonly VolumeRecord[], hint = ''): void {
  const existing = volumes.filter(({ deletion }) => deletion === undefined);
  if (existing.length > 0)
    throw new AppError(
      'in_use',
      `pool ${pool} has volumes: ${few(existing.map(({ name }) => name))}. Move them to another pool ("docker openebs volume move"), or remove them with their data${hint}`,
    );
  if (volumes.length === 0) return;
  throw new AppError(
    'in_use',
    `pool ${pool} has volumes in its trash: ${few(volumes.map(({ name }) => name))}. To delete them for good, run: ` +
      `docker openebs volume rm --now ${volumes.map(({ id }) => id).join(' ')}${hint}`,
  );
}
